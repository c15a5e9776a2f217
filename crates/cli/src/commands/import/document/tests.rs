//! Properties of the parser, over generated exports.

use kvstore::store::command::CommandLimits;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;
use crate::commands::import::record::RECORD_BYTES_MAX;

/// An export and its records.
type Export = (Format, Vec<Value>, Vec<Record>);

fn set(key: impl Into<Bytes>, value: Vec<u8>) -> Record {
    Record::Set { key: key.into(), value: value.into() }
}

fn etcd_entry() -> impl Strategy<Value = (Value, Record)> {
    let leases = [json!(0), json!("0"), Value::Null, json!(-7), json!("7"), json!(2.6e18)];
    (vec(any::<u8>(), 1..9), vec(any::<u8>(), 0..9), 0..12_usize).prop_map(
        move |(key, value, n)| {
            let mut entry =
                json!({ "key": STANDARD.encode(&key), "mod_revision": "3", "version": 1 });
            if !value.is_empty() {
                entry["value"] = STANDARD.encode(&value).into();
            }
            if let Some(lease) = leases.get(n) {
                entry["lease"] = lease.clone();
            }
            (entry, if (3..6).contains(&n) { Record::Leased } else { set(key, value) })
        },
    )
}

fn consul_entry() -> impl Strategy<Value = (Value, Record)> {
    ("[^\u{fffd}]{1,6}", vec(any::<u8>(), 0..9), any::<u64>()).prop_map(|(key, value, flags)| {
        let text = (!value.is_empty() || flags % 2 == 0).then(|| STANDARD.encode(&value));
        (json!({ "key": key, "flags": flags, "value": text }), set(key, value))
    })
}

fn export() -> impl Strategy<Value = Export> {
    let of = |format, entry: BoxedStrategy<(Value, Record)>| {
        vec(vec(entry, 0..5), 1..4).prop_map(move |lists| {
            let document = |list: &Vec<(Value, Record)>| {
                let entries: Value = list.iter().map(|it| it.0.clone()).collect();
                match format {
                    Format::Consul => entries,
                    _ if list.is_empty() => json!({ "header": { "revision": 3 } }),
                    _ => json!({ "header": {}, "kvs": entries, "count": list.len() }),
                }
            };
            let documents = lists.iter().map(document).collect();
            (format, documents, lists.into_iter().flatten().map(|it| it.1).collect())
        })
    };
    prop_oneof![of(Format::Etcd, etcd_entry().boxed()), of(Format::Consul, consul_entry().boxed())]
}

fn parse(input: impl Read, format: Format, from_line: u64) -> (Vec<Record>, Result<u64, String>) {
    let limits = CommandLimits::default();
    let rules = Rules {
        limits,
        from_line,
        allows_empty_values: true,
        allows_partial: false,
        drops_flags: true,
    };
    let mut records = Vec::new();
    let text = TextLines::new(input, RECORD_BYTES_MAX);
    let result = read(text, format, &rules, &mut |record| records.push(record));
    (records, result.map(|summary| summary.entries).map_err(|error| format!("{error:?}")))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn layout_encoding_and_read_boundaries_do_not_change_the_records(
        (format, mut documents, records) in export(),
        (is_pretty, is_sorted, is_utf_16) in any::<(bool, bool, bool)>(),
        mark in prop::sample::select(vec!["", "\r\n", "\n\u{feff}"]),
        (cut, skip) in any::<(Index, Index)>(),
    ) {
        if is_sorted {
            documents.iter_mut().for_each(Value::sort_all_objects);
        }
        let print = |it: &Value| if is_pretty { format!("{it:#}") } else { it.to_string() };
        let text: String = documents.iter().map(|it| format!("{mark}{}", print(it))).collect();
        prop_assert_eq!(Format::detect(text.as_bytes()), Some(format));
        let head = &text.as_bytes()[..cut.index(text.len().min(24))];
        prop_assert!(Format::detect(head).is_none_or(|early| early == format));
        let bytes: Vec<u8> = match is_utf_16 {
            true => format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            false => text.into_bytes(),
        };
        let (first, second) = bytes.split_at(cut.index(bytes.len()));
        let skipped = skip.index(records.len() + 1);
        let (found, result) = parse(Read::chain(first, second), format, skipped as u64 + 1);
        prop_assert_eq!(result, Ok(records.len() as u64));
        prop_assert_eq!(&found[..], &records[skipped..]);
    }

    #[test]
    fn a_truncated_document_is_an_error_after_a_prefix_of_its_records(
        (format, documents, records) in export(),
        cut in any::<Index>(),
    ) {
        let text = documents[0].to_string();
        let (found, result) = parse(&text.as_bytes()[..1 + cut.index(text.len() - 1)], format, 1);
        prop_assert!(result.is_err_and(|error| error.contains("truncated")));
        prop_assert!(records.starts_with(&found));
    }

    #[test]
    fn corrupt_input_is_accepted_only_if_it_is_json(
        (format, documents, _) in export(),
        edits in vec((any::<Index>(), 0x20..0x7f_u8), 1..4),
    ) {
        let mut bytes = documents[0].to_string().into_bytes();
        edits.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
        let mut values = serde_json::Deserializer::from_slice(&bytes).into_iter::<de::IgnoredAny>();
        let is_json = values.all(|value| value.is_ok());
        prop_assert!(is_json || parse(&bytes[..], format, 1).1.is_err());
    }
}

#[test]
fn an_endless_entry_is_rejected_but_a_document_may_have_any_size() {
    let endless = Read::chain(&br#"{"kvs":[{"key":""#[..], io::repeat(b'A'));
    let error = parse(endless, Format::Etcd, 1).1.unwrap_err();
    assert!(error.contains("entry 1") && error.contains("the entry is longer"), "{error}");
    let entry = json!({ "key": "k", "flags": 0, "value": "A".repeat(1 << 20) });
    let large = Value::from(vec![entry; 11]).to_string();
    assert_eq!(parse(large.as_bytes(), Format::Consul, 1).1, Ok(11));
    let deep = r#"[{"kvs":[]},"#.to_owned() + &"[".repeat(100_000);
    assert!(parse(deep.as_bytes(), Format::Etcd, 1).1.unwrap_err().contains("recursion limit"));
}
