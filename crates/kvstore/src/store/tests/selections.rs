//! Range queries and counts, compared with filtering and sorting a full scan.

use crate::inline::InlineView;
use std::cmp::Reverse;

use proptest::prelude::*;

use super::{Log, *};

fn key(number: u8) -> String {
    format!("{:02}", number % 40)
}

fn selector() -> impl Strategy<Value = Selector> {
    use SortKey::{CreateRevision, Key, ModRevision, Value, Version};
    let keys = prop_oneof![
        any::<u8>().prop_map(|it| Keys::Key(key(it).into())),
        any::<(u8, Option<u8>)>()
            .prop_map(|(from, to)| Keys::Range(key(from).into(), to.map(|it| key(it).into()))),
    ];
    let revisions = || prop_oneof![Just(0..=u64::MAX), (0..600_u64).prop_map(|it| it..=it + 400)];
    let sort_by = prop::sample::select(vec![Key, Version, CreateRevision, ModRevision, Value]);
    let order = prop::sample::select(vec![Order::Ascending, Order::Descending]);
    let limit = || prop::option::of(0..8_u64);
    (keys, limit(), revisions(), revisions(), sort_by, order, limit()).prop_map(
        |(keys, candidates_max, create_revisions, mod_revisions, sort_by, order, limit)| Selector {
            keys,
            candidates_max,
            create_revisions,
            mod_revisions,
            sort_by,
            order,
            limit,
        },
    )
}

fn expected<'a>(view: &'a View, selector: &Selector) -> (Vec<EntryRef<'a>>, bool, u64) {
    let mut entries: Vec<_> = view.range(&selector.keys.to_range(), Order::Ascending).collect();
    let count = entries.len() as u64;
    entries.truncate(selector.candidates_max.map_or(usize::MAX, |it| it as usize));
    entries.retain(|it| selector.create_revisions.contains(&it.state.create_revision.0));
    entries.retain(|it| selector.mod_revisions.contains(&it.state.mod_revision.0));
    let sort_key = |it: &EntryRef<'a>| match selector.sort_by {
        SortKey::Key => (0, it.key),
        SortKey::Version => (it.state.version, &[][..]),
        SortKey::CreateRevision => (it.state.create_revision.0, &[][..]),
        SortKey::ModRevision => (it.state.mod_revision.0, &[][..]),
        SortKey::Value => (0, it.value),
    };
    match selector.order {
        Order::Ascending => entries.sort_by_key(sort_key),
        Order::Descending => entries.sort_by_key(|it| Reverse(sort_key(it))),
    }
    let limit = selector.limit.map_or(usize::MAX, |it| it as usize);
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    (entries, has_more, count)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn a_query_agrees_with_a_full_scan_at_every_revision(
        writes in prop::collection::vec((any::<u8>(), 0..4_u8), 1..1200),
        queries in prop::collection::vec((selector(), 0..30_u64, any::<bool>()), 40),
    ) {
        let mut log = Log::at_level_3();
        for (number, value) in writes {
            match value {
                0 => log.apply(None, delete(&key(number))),
                _ => log.set(&key(number), &value.to_string()),
            };
        }
        let view = log.store.view();
        for (selector, age, is_old) in queries {
            let age = if is_old { age * 30 } else { age };
            let revision = Revision(view.revision().0.saturating_sub(age).max(1));
            let reading = view.reading(Some(revision)).unwrap();
            let found = reading.select(&selector, &mut Work::unlimited()).unwrap();
            let entries: Vec<_> = found.records.iter().map(Record::expect_entry).collect();
            let past = view.clone().at(revision).unwrap();
            prop_assert_eq!((entries, found.has_more, found.count), expected(&past, &selector));
        }
    }
}

#[test]
fn the_work_of_a_page_does_not_grow_with_the_range() {
    let mut log = Log::at_level_3();
    for number in 0..20_000 {
        log.set(&format!("pod/{number:05}"), "1");
    }
    let revision = log.store.revision();
    for number in 0..50 {
        log.apply(None, delete(&format!("pod/{:05}", number * 7)));
        log.set(&format!("pod/new{number}"), "1");
    }
    let view = log.store.view();
    let page = Selector { limit: Some(100), ..Selector::new(Keys::Prefix("pod/".into())) };
    for (revision, work) in [(None, 110), (Some(revision), 250)] {
        let reading = view.reading(revision).unwrap();
        let found = reading.select(&page, &mut Work::inline(work)).unwrap();
        assert_eq!((found.records.len(), found.has_more, found.count), (100, true, 20_000));
        assert_eq!(
            reading.select(&page, &mut Work::inline(50)).err(),
            Some(ReadError::TooMuchWork)
        );
    }
}
