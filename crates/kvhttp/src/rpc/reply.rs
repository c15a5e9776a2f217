//! How the result of a handler becomes bytes.

use bytes::Bytes;
use futures_util::stream::LocalBoxStream;
use prost::{Message, Name};
use prost_reflect::{DynamicMessage, SerializeOptions};
use tonic::Status;

use super::chunks::ResponseAborted;
use crate::pb;

/// The encoding of the messages of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// gRPC.
    Protobuf,
    /// The gateway.
    Json,
}

/// A response message. Every generated message is one. A service implements the trait for a message
/// that is too large to be built in memory.
pub(crate) trait Reply: 'static {
    fn encode(self, encoding: Encoding) -> Result<Encoded, Status>;
}

/// One encoded message, without the prefix of gRPC or the envelope of a gateway stream.
pub(crate) enum Encoded {
    Owned(Vec<u8>),
    /// Bytes of a stream that already have gRPC's prefix or the gateway's envelope. They can hold
    /// several messages, or a part of one. `is_complete` tells whether a message ends with them.
    Framed {
        bytes: Vec<u8>,
        is_complete: bool,
        /// The number of messages that start in them.
        messages: usize,
    },
    /// A message that is produced as the client reads it. With [`Encoding::Protobuf`], the chunks
    /// must add up to `protobuf_length`. With JSON, the length is ignored.
    Lazy {
        protobuf_length: usize,
        chunks: LazyChunks,
    },
}

/// The chunks of a message. An error aborts the response, because a part of it may have been sent.
pub(crate) type LazyChunks = LocalBoxStream<'static, Result<Bytes, ResponseAborted>>;

impl Reply for Encoded {
    fn encode(self, _: Encoding) -> Result<Encoded, Status> {
        Ok(self)
    }
}

impl<M: Message + Name + 'static> Reply for M {
    fn encode(self, encoding: Encoding) -> Result<Encoded, Status> {
        match encoding {
            Encoding::Protobuf => Ok(Encoded::Owned(self.encode_to_vec())),
            Encoding::Json => to_json(&self).map(Encoded::Owned),
        }
    }
}

/// Encodes a message as the gateway does: with the field names of the `.proto` file, 64-bit numbers
/// as strings, bytes in base64, and without fields that have their default value.
pub(crate) fn to_json<M: Message + Name>(message: &M) -> Result<Vec<u8>, Status> {
    const OPTIONS: SerializeOptions = SerializeOptions::new().use_proto_field_name(true);
    let protobuf = Bytes::from(message.encode_to_vec());
    let mut json = Vec::with_capacity(128 + protobuf.len() * 3 / 2);
    let message = DynamicMessage::decode(pb::descriptor::<M>()?, protobuf);
    let message = message.map_err(|error| Status::internal(error.to_string()))?;
    let written =
        message.serialize_with_options(&mut serde_json::Serializer::new(&mut json), &OPTIONS);
    written.map_err(|error| Status::internal(error.to_string()))?;
    Ok(json)
}
