//! Random schedules of a bootstrap by a majority.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::bootstrap::ClusterInfo;
use crate::node::Incarnation;

fn member(number: usize) -> Member {
    let id = NodeId::new(&format!("s{number}")).unwrap();
    Member { id, incarnation: Incarnation(100 + number as u64) }
}

fn start(number: usize, count: usize, agreed: Option<InitialCluster>) -> Bootstrap {
    let list = (0..count).map(|it| ServerAddr { id: member(it).id, address: format!("h{it}:1") });
    Bootstrap::new(member(number), "c".into(), list.collect(), agreed).by_majority(true)
}

struct Servers {
    all: Vec<Bootstrap>,
    created: BTreeMap<usize, InitialCluster>,
}

impl Servers {
    fn new(count: usize) -> Servers {
        let all = (0..count).map(|number| start(number, count, None)).collect();
        Servers { all, created: BTreeMap::new() }
    }

    fn deliver(&mut self, from: usize, to: usize) {
        let status = match self.created.get(&from).cloned() {
            Some(initial_cluster) => BootstrapStatus::Member(ClusterInfo {
                members: initial_cluster.configuration.clone(),
                initial_cluster,
                config_index: None,
            }),
            None => self.all[from].bootstrap_status(),
        };
        let decoded = postcard::from_bytes(&postcard::to_vec(&status).unwrap()).unwrap();
        assert_eq!(status, decoded);
        if from != to {
            self.all[to].record_status(member(from), decoded);
            self.all[to].set_presence(member(from).id, Presence::Connected);
        }
    }

    fn advance(&mut self, number: usize) {
        let server = &mut self.all[number];
        if server.is_agreement_superseded() {
            server.agreed = None;
        }
        match server.step() {
            NextStep::Agree(cluster) => server.on_agreed(cluster),
            NextStep::Create(cluster) => drop(self.created.insert(number, cluster)),
            NextStep::Blocked(error) => panic!("{error}"),
            _ => {}
        }
        let clusters: BTreeSet<_> = self.created.values().map(InitialCluster::cluster_id).collect();
        assert!(clusters.len() <= 1, "{:?}", self.created);
    }

    /// Lets the first `count` servers exchange statuses until nothing can change.
    fn settle(&mut self, count: usize) {
        for to in (0..count).cycle().take(4 * count * count) {
            (0..count).for_each(|from| self.deliver(from, to));
            self.advance(to);
        }
    }
}

#[test]
fn a_majority_waits_until_the_others_are_absent() {
    let mut servers = Servers::new(3);
    servers.settle(2);
    assert!(servers.created.is_empty());
    servers.all[0].set_presence(member(2).id, Presence::Absent);
    servers.settle(2);
    let created = &servers.created[&1].configuration;
    assert_eq!((created.voters().len(), created.voters_required()), (2, None));
    assert!(created.reservation_at("h2:1").unwrap().has_tls);
}

#[test]
fn servers_that_need_the_whole_list_may_agree_first() {
    let mut servers = Servers::new(3);
    servers.all[2].majority = None;
    (0..2).for_each(|from| servers.deliver(from, 2));
    servers.advance(2);
    servers.settle(3);
    assert_eq!(servers.created.len(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep::size(1000, 200)))]

    #[test]
    fn exactly_one_cluster_is_created_whatever_each_server_sees(
        count in 2..=5_usize,
        views in prop::array::uniform5(0..32_u8),
        steps in prop::collection::vec((0..12_u8, 0..60_usize, 0..60_usize), 0..120),
    ) {
        let mut servers = Servers::new(count);
        for (to, from) in (0..count * count).map(|pair| (pair / count, pair % count)) {
            match views[to] & (1 << from) {
                0 => servers.all[to].set_presence(member(from).id, Presence::Absent),
                _ => servers.deliver(from, to),
            }
        }
        for (kind, one, other) in steps {
            let (one, other) = (one % count, other % count);
            match kind {
                0 => servers.all[one] = start(one, count, servers.all[one].agreed.take()),
                1 => servers.all[one].set_presence(member(other).id, Presence::Absent),
                2..7 => servers.deliver(other, one),
                _ => servers.advance(one),
            }
        }
        servers.settle(count);
        prop_assert!(servers.created.len() >= majority(count));
        for (number, server) in servers.all.iter().enumerate() {
            let joins = matches!(server.step(), NextStep::RequestJoin(_));
            prop_assert_eq!(joins, !servers.created.contains_key(&number));
        }
    }
}
