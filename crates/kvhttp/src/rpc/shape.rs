//! Checks the size, depth and number of items of a request before it is decoded. Two bytes of
//! protobuf can decode to a struct of over a hundred bytes, so size alone does not bound memory.

use std::fmt::Display;

use kvstore::store::nested::{LARGE_DEPTH_MAX, LARGE_ITEMS_MAX, NESTED_ITEMS_MAX};
use kvstore::store::txn::TXN_LIST_MAX;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::Status;

use crate::errors;

/// The deepest nesting of messages. Each level of a transaction takes two.
pub(crate) const DEPTH_MAX: usize = 2 * LARGE_DEPTH_MAX;

/// A shorter message cannot reach a limit, because each level and each item takes two bytes.
const CHECKED_BYTES_MIN: usize = 160;

/// etcd reports a deeper message as undecodable.
const ETCD_DEPTH_MAX: usize = 10_000;

/// The most nested messages and list elements in a request that a worker's own thread decodes.
const ITEMS_MAX: usize = 4 * NESTED_ITEMS_MAX;

/// The size of the largest such request, and of the largest message of a stream.
pub(crate) const BYTES_MAX: usize = 2 << 20;

/// The most items in a transaction. Each of its operations takes two.
const TXN_ITEMS_MAX: usize = 2 * LARGE_ITEMS_MAX;

/// The memory of one decoded item, with the spare capacity of its list.
const ITEM_BYTES: usize = 256;

/// Returns the memory that decoding `message` takes in addition to the message itself. It accepts
/// only messages that a worker's own thread can decode.
pub(crate) fn check(descriptor: &MessageDescriptor, message: &[u8]) -> Result<usize, Status> {
    if message.len() > BYTES_MAX {
        return Err(message_too_large(message.len(), BYTES_MAX));
    }
    check_within(descriptor, message, ITEMS_MAX)
}

/// Like [`check`], for a message that another thread checks and decodes.
/// Decoding precedes authorization, so many items are allowed only if `txn_ops_max` was raised.
pub(super) fn check_large(
    descriptor: &MessageDescriptor,
    message: &[u8],
    txn_ops_max: usize,
) -> Result<usize, Status> {
    let may_be_long = is_txn(descriptor) && txn_ops_max > TXN_LIST_MAX;
    check_within(descriptor, message, if may_be_long { TXN_ITEMS_MAX } else { ITEMS_MAX })
}

fn is_txn(request: &MessageDescriptor) -> bool {
    request.name() == "TxnRequest"
}

fn check_within(
    descriptor: &MessageDescriptor,
    message: &[u8],
    items_max: usize,
) -> Result<usize, Status> {
    if message.len() < CHECKED_BYTES_MIN {
        return Ok(0);
    }
    let (mut items, mut depth) = (0, 0);
    let mut outer = Vec::new();
    let (mut current, mut rest) = (descriptor.clone(), message);
    while items <= items_max {
        if rest.is_empty() {
            let Some(parent) = outer.pop() else { break };
            (current, rest) = parent;
            continue;
        }
        let (number, wire_type) = decode_key(&mut rest).map_err(undecodable)?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, number, &mut rest, DecodeContext::default())
                .map_err(undecodable)?;
            continue;
        }
        let length = decode_varint(&mut rest).map_err(undecodable)?;
        let split = usize::try_from(length).ok().and_then(|length| rest.split_at_checked(length));
        let (content, after) = split.ok_or_else(|| undecodable("a field exceeds its message"))?;
        rest = after;
        let Some(field) = current.get_field(number) else { continue };
        match field.kind() {
            Kind::Message(inner) => {
                outer.push((std::mem::replace(&mut current, inner), after));
                (rest, items, depth) = (content, items + 1, depth.max(outer.len()));
            }
            _ => items += usize::from(field.is_list()),
        }
        if depth >= ETCD_DEPTH_MAX {
            return Err(undecodable("proto: exceeded maximum recursion depth"));
        }
    }
    match items > items_max || depth > DEPTH_MAX {
        true => Err(too_many_items(descriptor)),
        false => Ok(items * ITEM_BYTES),
    }
}

/// The error for a request of this type that is nested too deeply or has too many items.
#[cold]
pub(crate) fn too_many_items(request: &MessageDescriptor) -> Status {
    if is_txn(request) { errors::too_many_ops() } else { errors::request_too_large() }
}

#[cold]
pub(crate) fn message_too_large(bytes: usize, bytes_max: usize) -> Status {
    let text = format!("grpc: received message larger than max ({bytes} vs. {bytes_max})");
    Status::resource_exhausted(text)
}

#[cold]
pub(super) fn undecodable(cause: impl Display) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {cause}"))
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost::encoding::encode_varint;
    use tonic::Code;

    use super::*;
    use crate::etcd::DeepTxn;
    use crate::pb::descriptor;
    use crate::pb::etcdserverpb::TxnRequest;

    fn nested(depth: usize) -> Vec<u8> {
        let wrap = |key: u8, inner: Vec<u8>| {
            let mut outer = vec![key];
            encode_varint(inner.len() as u64, &mut outer);
            [outer, inner].concat()
        };
        (0..depth).fold(Vec::new(), |txn, _| wrap(0x12, wrap(0x22, txn)))
    }

    fn check_txn(message: &[u8]) -> Result<usize, Status> {
        check(&descriptor::<TxnRequest>().unwrap(), message)
    }

    #[test]
    fn the_deepest_accepted_message_can_be_decoded() {
        let deepest = nested(DEPTH_MAX / 2);
        assert!(check_txn(&deepest).is_ok() && DeepTxn::decode(deepest.as_slice()).is_ok());
        let deeper = check_txn(&nested(DEPTH_MAX / 2 + 1)).unwrap_err();
        assert_eq!(deeper.message(), errors::too_many_ops().message());
        assert_eq!(check_txn(&nested(10_000)).unwrap_err().code(), Code::Internal);
    }

    #[test]
    fn empty_operations_are_counted_before_they_are_decoded() {
        assert_eq!(check_txn(&[0x12, 0].repeat(1000)).unwrap(), 1000 * ITEM_BYTES);
        let (long, txn) = ([0x12, 0].repeat(100_000), descriptor::<TxnRequest>().unwrap());
        assert!(check_txn(&long).is_err() && check_large(&txn, &long, TXN_LIST_MAX).is_err());
        assert!(check_large(&txn, &long, 1000).is_ok());
        let error = check_large(&txn, &[0x12, 0].repeat(1 << 20), 1000).unwrap_err();
        assert_eq!(error.message(), errors::too_many_ops().message());
    }
}
