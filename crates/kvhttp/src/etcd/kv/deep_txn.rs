//! Decodes a transaction that is nested as deeply as etcd's defaults allow.
//!
//! prost stops at 100 nested messages, which are 50 transactions. Its feature that lifts the limit
//! would also expose every other decoder to a stack overflow.

use bytes::{Buf, BufMut};
use kvstore::store::nested::LARGE_DEPTH_MAX;
use prost::encoding::{DecodeContext, WireType, decode_key, merge_loop};
use prost::{DecodeError, Message, Name};

use crate::pb::etcdserverpb::request_op::Request as Op;
use crate::pb::etcdserverpb::{RequestOp, TxnRequest};

const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const REQUEST_TXN: u32 = 4;

/// A `TxnRequest` whose first [`LARGE_DEPTH_MAX`] levels do not count toward prost's limit.
#[derive(Debug, Default)]
pub(crate) struct DeepTxn(pub(crate) TxnRequest);

impl Name for DeepTxn {
    const NAME: &'static str = TxnRequest::NAME;
    const PACKAGE: &'static str = TxnRequest::PACKAGE;
}

impl Message for DeepTxn {
    fn merge_field(
        &mut self,
        number: u32,
        wire_type: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        merge_txn_field(&mut self.0, (number, wire_type), input, context, 1)
    }

    fn encode_raw(&self, output: &mut impl BufMut) {
        self.0.encode_raw(output);
    }

    fn encoded_len(&self) -> usize {
        self.0.encoded_len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

fn merge_txn_field<B: Buf>(
    txn: &mut TxnRequest,
    key: (u32, WireType),
    input: &mut B,
    context: DecodeContext,
    depth: usize,
) -> Result<(), DecodeError> {
    let list = match key {
        (SUCCESS, WireType::LengthDelimited) => &mut txn.success,
        (FAILURE, WireType::LengthDelimited) => &mut txn.failure,
        (number, wire_type) => return txn.merge_field(number, wire_type, input, context),
    };
    let mut operation = RequestOp::default();
    merge_loop(&mut operation, input, context, |operation, input, context| {
        merge_operation_field(operation, input, context, depth)
    })?;
    list.push(operation);
    Ok(())
}

fn merge_operation_field<B: Buf>(
    operation: &mut RequestOp,
    input: &mut B,
    context: DecodeContext,
    depth: usize,
) -> Result<(), DecodeError> {
    let (number, wire_type) = decode_key(input)?;
    if (number, wire_type) != (REQUEST_TXN, WireType::LengthDelimited) || depth == LARGE_DEPTH_MAX {
        return operation.merge_field(number, wire_type, input, context);
    }
    // In protobuf, a repeated occurrence of a message adds to the earlier one.
    let mut txn = match operation.request.take() {
        Some(Op::RequestTxn(earlier)) => earlier,
        _ => TxnRequest::default(),
    };
    merge_loop(&mut txn, input, context, |txn, input, context| {
        merge_txn_field(txn, decode_key(input)?, input, context, depth + 1)
    })?;
    operation.request = Some(Op::RequestTxn(txn));
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Messages with the field numbers of a transaction, which are valid at some depths only.
    fn fields() -> impl Strategy<Value = Vec<u8>> {
        let varint = (1..6_u8, 0..3_u8).prop_map(|(number, value)| vec![number << 3, value]);
        prop_oneof![9 => Just(Vec::new()), 1 => varint].prop_recursive(6, 32, 3, |inner| {
            let field = (1..6_u32, inner).prop_map(|(number, content)| {
                let mut field = Vec::new();
                prost::encoding::bytes::encode(number, &content, &mut field);
                field
            });
            prop::collection::vec(field, 0..4).prop_map(|fields| fields.concat())
        })
    }

    #[test]
    fn the_depth_is_limited_without_a_check_of_the_shape() {
        let nested = |levels| {
            let wrap = |inner: Vec<u8>, number| {
                let mut outer = Vec::new();
                prost::encoding::bytes::encode(number, &inner, &mut outer);
                outer
            };
            (1..levels).fold(Vec::new(), |txn, _| wrap(wrap(txn, REQUEST_TXN), FAILURE))
        };
        let deepest = nested(LARGE_DEPTH_MAX);
        assert_eq!(DeepTxn::decode(deepest.as_slice()).unwrap().encode_to_vec(), deepest);
        assert!(DeepTxn::decode(nested(10_000).as_slice()).is_err());
    }

    proptest! {
        #[test]
        fn a_shallow_message_is_decoded_as_by_the_generated_code(message in fields()) {
            let decoded = DeepTxn::decode(message.as_slice()).map(|it| it.0);
            prop_assert_eq!(decoded.ok(), TxnRequest::decode(message.as_slice()).ok());
        }
    }
}
