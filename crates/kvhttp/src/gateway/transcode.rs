//! Converts a JSON request to protobuf while parsing it. Both transports then share their limits
//! and decoding, and no tree of values is built, which could be many times larger than the request.
//!
//! The rules are those of protobuf's JSON mapping. A field has its `.proto` name or its camel-case
//! name. Unknown fields, unknown enum names and `null` are ignored.

use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use kvstore::store::nested::LARGE_ITEMS_MAX;
use prost::encoding::{WireType, encode_key, encode_varint, key_len};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tonic::Status;

use crate::rpc::{DEPTH_MAX, too_many_items};

/// The most fields and list elements in a request. It bounds the time for the conversion.
const VALUES_MAX: usize = 8 * LARGE_ITEMS_MAX;

pub(crate) fn to_protobuf(descriptor: &MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, Status> {
    let mut output = Output { bytes: Vec::with_capacity(json.len() * 3 / 4), depth: 0, values: 0 };
    let mut parser = serde_json::Deserializer::from_slice(json);
    // `Output` limits the depth, and the parser skips unknown fields without recursion.
    parser.disable_recursion_limit();
    match parser.deserialize_map(Object { descriptor, output: &mut output }) {
        Ok(()) => Ok(output.bytes),
        Err(_) if output.is_over_limit() => Err(too_many_items(descriptor)),
        Err(error) => Err(Status::invalid_argument(format!("proto: {error}"))),
    }
}

struct Output {
    bytes: Vec<u8>,
    depth: usize,
    values: usize,
}

impl Output {
    fn is_over_limit(&self) -> bool {
        self.depth > DEPTH_MAX || self.values > VALUES_MAX
    }

    fn count_value<E: Error>(&mut self) -> Result<(), E> {
        self.values += 1;
        if self.is_over_limit() { Err(E::custom("too many values")) } else { Ok(()) }
    }

    fn put_varint(&mut self, field: &FieldDescriptor, value: u64) {
        encode_key(field.number(), WireType::Varint, &mut self.bytes);
        encode_varint(value, &mut self.bytes);
    }

    /// Removes the field written from `start` on if it is a scalar with its default value. Encoders
    /// omit such fields, so they must not count toward the size limit.
    fn omit_default(&mut self, field: &FieldDescriptor, start: usize) {
        let content = self.bytes.get(start + key_len(field.number())..);
        if content == Some(&[0]) && !field.is_list() && !field.supports_presence() {
            self.bytes.truncate(start);
        }
    }

    /// Writes a field whose content `fill` appends.
    fn put_delimited<E>(
        &mut self,
        field: &FieldDescriptor,
        fill: impl FnOnce(&mut Output) -> Result<(), E>,
    ) -> Result<(), E> {
        encode_key(field.number(), WireType::LengthDelimited, &mut self.bytes);
        let start = self.bytes.len();
        fill(self)?;
        let end = self.bytes.len();
        encode_varint((end - start) as u64, &mut self.bytes);
        let length_bytes = self.bytes.len() - end;
        self.bytes.get_mut(start..).unwrap_or_default().rotate_right(length_bytes);
        Ok(())
    }
}

/// Converts the fields of a message.
struct Object<'a> {
    descriptor: &'a MessageDescriptor,
    output: &'a mut Output,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (mut numbers, mut oneofs) = (Vec::new(), Vec::new());
        while let Some(name) = map.next_key::<String>()? {
            self.output.count_value()?;
            let field = self.descriptor.get_field_by_name(&name);
            let Some(field) = field.or_else(|| self.descriptor.get_field_by_json_name(&name))
            else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            if numbers.contains(&field.number()) {
                return Err(Error::custom(format!("duplicate field {name:?}")));
            }
            numbers.push(field.number());
            let length = self.output.bytes.len();
            map.next_value_seed(Value { field: &field, is_element: false, output: self.output })?;
            self.output.omit_default(&field, length);
            if let Some(oneof) = field.containing_oneof()
                && self.output.bytes.len() > length
            {
                if oneofs.contains(&oneof) {
                    let oneof = oneof.full_name();
                    let text = format!("error parsing {name:?}, oneof {oneof} is already set");
                    return Err(Error::custom(text));
                }
                oneofs.push(oneof);
            }
        }
        Ok(())
    }
}

/// Converts the value of a field, or one element of its list.
struct Value<'a> {
    field: &'a FieldDescriptor,
    is_element: bool,
    output: &'a mut Output,
}

impl Value<'_> {
    fn invalid<E: Error>(&self) -> E {
        E::custom(format!("invalid value for field {}", self.field.name()))
    }

    /// The type of a value that is not a list.
    fn kind<E: Error>(&self) -> Result<Kind, E> {
        match self.field.is_list() && !self.is_element {
            true => Err(self.invalid()),
            false => Ok(self.field.kind()),
        }
    }

    fn put_integer<E: Error>(self, number: i128) -> Result<(), E> {
        let fits = match self.kind()? {
            Kind::Int64 => i64::try_from(number).is_ok(),
            Kind::Uint64 => u64::try_from(number).is_ok(),
            Kind::Enum(_) => i32::try_from(number).is_ok(),
            _ => false,
        };
        if !fits {
            return Err(self.invalid());
        }
        // A negative number is encoded as its two's complement.
        self.output.put_varint(self.field, number as u64);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a value for field {}", self.field.name())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        if self.is_element { Err(self.invalid()) } else { Ok(()) }
    }

    fn visit_bool<E: Error>(self, flag: bool) -> Result<(), E> {
        let Kind::Bool = self.kind()? else { return Err(self.invalid()) };
        self.output.put_varint(self.field, flag.into());
        Ok(())
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<(), E> {
        self.put_integer(number.into())
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<(), E> {
        self.put_integer(number.into())
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<(), E> {
        // An integer just below the range of `i64` is rounded to its minimum.
        match number.fract() == 0.0 && number > i64::MIN as f64 {
            true => self.put_integer(number as i128),
            false => Err(self.invalid()),
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        let (field, invalid) = (self.field, || E::custom("invalid base64"));
        match self.kind()? {
            Kind::Bytes => self.output.put_delimited(field, |output| {
                decode_base64(text, &mut output.bytes).ok_or_else(invalid)
            }),
            Kind::String => self.output.put_delimited(field, |output| {
                output.bytes.extend_from_slice(text.as_bytes());
                Ok(())
            }),
            Kind::Enum(names) => match names.get_value_by_name(text) {
                Some(value) => self.put_integer(value.number().into()),
                None => Ok(()),
            },
            _ => match text.parse::<serde_json::Number>() {
                Ok(number) => number.deserialize_any(self).map_err(E::custom),
                Err(_) => Err(self.invalid()),
            },
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        if !self.field.is_list() || self.is_element {
            return Err(self.invalid());
        }
        let Value { field, output, .. } = self;
        while elements.next_element_seed(Value { field, is_element: true, output })?.is_some() {
            output.count_value()?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Kind::Message(descriptor) = &self.kind()? else { return Err(self.invalid()) };
        self.output.depth += 1;
        self.output.count_value()?;
        self.output
            .put_delimited(self.field, |output| Object { descriptor, output }.visit_map(map))?;
        self.output.depth -= 1;
        Ok(())
    }
}

/// Decodes the standard or the URL-safe alphabet, with complete padding or with none.
fn decode_base64(text: &str, output: &mut Vec<u8>) -> Option<()> {
    const CONFIG: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, CONFIG), GeneralPurpose::new(&URL_SAFE, CONFIG)];
    let is_padded = text.len().is_multiple_of(4);
    // Some encoders break lines. etcd counts the line breaks when it decides about padding.
    let joined =
        (text.contains('\n') || text.contains('\r')).then(|| text.replace(['\n', '\r'], ""));
    let text = joined.as_deref().unwrap_or(text);
    if if is_padded { !text.len().is_multiple_of(4) } else { text.ends_with('=') } {
        return None;
    }
    let is_url_safe = text.contains('-') || text.contains('_');
    ENGINES.get(usize::from(is_url_safe))?.decode_vec(text, output).ok()
}

#[cfg(test)]
mod tests {
    use prost::{Message, Name};

    use super::*;
    use crate::etcd::DeepTxn;
    use crate::pb::descriptor;
    use crate::pb::etcdserverpb::{RangeRequest, TxnRequest};

    fn parse<M: Message + Name + Default>(json: &str) -> Result<M, Status> {
        let message = to_protobuf(&descriptor::<M>().unwrap(), json.as_bytes())?;
        Ok(M::decode(message.as_slice()).unwrap())
    }

    #[test]
    fn every_spelling_of_a_request_gives_the_same_message() {
        let (key, range_end) = (vec![0xfb, 0xff].into(), "a".into());
        let expected = RangeRequest { key, range_end, limit: -10, sort_order: 2, ..<_>::default() };
        for json in [
            r#"{"key":"+/8=","range_end":"YQ==","limit":"-10","sort_order":"DESCEND"}"#,
            r#"{"key":"-_8","rangeEnd":"YR","limit":-10,"sortOrder":2,"revision":null}"#,
            r#"{"key":"+/8","rangeEnd":"YQ","limit":"-1e1","sortOrder":2.0,"sortTarget":"NEW"}"#,
            r#"{"new":[{"key":1}],"key":"+/8","rangeEnd":"YQ","limit":-10.0,"sortOrder":2}"#,
        ] {
            assert_eq!(parse::<RangeRequest>(json).unwrap(), expected, "{json}");
        }
    }

    #[test]
    fn default_values_take_no_bytes_unless_their_presence_has_a_meaning() {
        let json = r#"{"compare":[{"key":"","result":"EQUAL","version":0}],
            "success":[{"request_range":{"limit":0,"keys_only":false}}]}"#;
        let request = parse::<TxnRequest>(json).unwrap();
        assert!(request.compare[0].target_union.is_some() && request.success[0].request.is_some());
        let transcoded = to_protobuf(&descriptor::<TxnRequest>().unwrap(), json.as_bytes());
        assert_eq!(transcoded.unwrap(), request.encode_to_vec());
    }

    #[test]
    fn what_etcd_rejects_is_rejected() {
        for json in [
            r#"{"key":"!"}"#,
            r#"{"key":"YQ="}"#,
            r#"{"key":1}"#,
            r#"{"range_end":"","rangeEnd":""}"#,
            r#"{"limit":1.5}"#,
            r#"{"limit":""}"#,
            r#"{"limit":"+1"}"#,
            r#"{"limit":9223372036854775808}"#,
            r#"{"limit":-9223372036854775809}"#,
            r#"{"keys_only":"true"}"#,
            r#"{"keys_only":1}"#,
        ] {
            assert!(parse::<RangeRequest>(json).is_err(), "{json}");
        }
        for json in [
            r#"{"success":[null]}"#,
            r#"{"success":{}}"#,
            r#"{"compare":[{"version":0,"value":""}]}"#,
        ] {
            assert!(parse::<TxnRequest>(json).is_err(), "{json}");
        }
    }

    #[test]
    fn deep_and_wide_transactions_have_too_many_operations() {
        let nested = |depth| {
            format!("{}{{}}{}", r#"{"success":[{"request_txn":"#.repeat(depth), "}]}".repeat(depth))
        };
        assert!(parse::<DeepTxn>(&nested(DEPTH_MAX / 2)).is_ok());
        for json in [nested(3000), format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(VALUES_MAX))] {
            let error = parse::<TxnRequest>(&json).unwrap_err();
            assert_eq!(error.message(), "etcdserver: too many operations in txn request");
        }
    }
}
