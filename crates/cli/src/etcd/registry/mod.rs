//! `--discovery-endpoints`: finds the initial members in a registry, which is another cluster.
//!
//! The operator stores the size of the new cluster there. Each member adds a key with its name and
//! peer URL, and waits until there are enough. The first ones to register are the initial members.

mod client;
mod tls;

use std::io::{self, Write};
use std::time::Duration;

use data_encoding::HEXLOWER;
use migration::names::{InitialMember, parse_initial_cluster};
use ring::digest::{SHA256, digest};
use tokio::time::{sleep, timeout};

use self::client::{Client, Connector};
use super::flags;
use super::settings::{Setting, Settings};
use crate::failure::Failure;
use crate::runtime::block_on;

pub(super) const ENDPOINTS: &str = "discovery-endpoints";
const TOKEN: &str = "discovery-token";

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How far the registration has come.
enum Progress {
    /// The value of `--initial-cluster`.
    Complete(String),
    Waiting(String),
    Failed(Failure),
}

pub(super) fn is_used(settings: &Settings) -> bool {
    settings.is_set(ENDPOINTS) || settings.is_set(TOKEN)
}

/// Registers this member, and sets `--initial-cluster` and its token. As in etcd, it waits without
/// a limit for the registry and for the other members.
pub(super) fn resolve(settings: &mut Settings, me: &InitialMember) -> Result<(), Failure> {
    let (endpoints, token) = (settings.list(ENDPOINTS), settings.text(TOKEN));
    let Some(token) = token.filter(|_| !endpoints.is_empty()).map(str::to_owned) else {
        return Err(Failure::usage(format!("--{ENDPOINTS} and --{TOKEN} require each other")));
    };
    if let Some(other) = ["initial-cluster", "discovery-srv"].iter().find(|it| settings.is_set(it))
    {
        let problem = format!("it cannot be combined with {}", settings.source(other));
        return Err(settings.error(ENDPOINTS, problem).hint("remove one of them"));
    }
    let connectors = endpoints.iter().map(|endpoint| Connector::new(settings, endpoint));
    let connectors = connectors.collect::<Result<Vec<_>, _>>()?;
    let list = block_on(wait(settings, &connectors, &token, me))?;
    let source = settings.source(ENDPOINTS);
    for (name, text) in [("initial-cluster", &list), ("initial-cluster-token", &token)] {
        if let Some(flag) = flags::find(name) {
            settings.insert(Setting::parse(flag, text, source.clone())?);
        }
    }
    Ok(())
}

async fn wait(
    settings: &Settings,
    connectors: &[Connector],
    token: &str,
    me: &InitialMember,
) -> Result<String, Failure> {
    let duration = |flag, default| {
        let nanoseconds = settings.number(flag).and_then(|it| u64::try_from(it).ok());
        nanoseconds.filter(|it| *it > 0).map_or(Duration::from_secs(default), Duration::from_nanos)
    };
    // An attempt consists of one dial and at most five requests.
    let limit =
        duration("discovery-dial-timeout", 2) + 5 * duration("discovery-request-timeout", 5);
    let mut reported = vec![String::new(); connectors.len()];
    loop {
        for (connector, reported) in connectors.iter().zip(&mut reported) {
            let attempt = async { advance(&mut connector.connect().await?, token, me).await };
            let state = match timeout(limit, attempt).await {
                Ok(Ok(Progress::Complete(list))) => return Ok(list),
                Ok(Ok(Progress::Failed(failure))) => return Err(failure),
                Ok(Ok(Progress::Waiting(state))) => state,
                Ok(Err(error)) => format!("{error}; retrying"),
                Err(_) => "no response; retrying".to_owned(),
            };
            if *reported != state {
                // The server's log starts only when the members are known.
                let _ = writeln!(io::stderr(), "discovery at {}: {state}", connector.address());
                *reported = state;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn advance(client: &mut Client, token: &str, me: &InitialMember) -> io::Result<Progress> {
    let root = format!("/_etcd/registry/{}", token.trim_matches('/'));
    let size_key = format!("{root}/_config/size");
    let size = client.values(&size_key, "").await?.pop().and_then(|size| size.parse().ok());
    let Some(size @ 1..): Option<usize> = size else {
        let failure = Failure::usage("the discovery service has no valid size for this token");
        let hint = format!("set it there: etcdctl put {size_key} 3");
        return Ok(Progress::Failed(failure.hint(hint)));
    };
    let is_mine = |entry: &String| {
        parse_initial_cluster(entry).is_ok_and(|it| it.iter().any(|member| member.url == me.url))
    };
    let (first, end) = (format!("{root}/members/"), format!("{root}/members0"));
    let mut entries = client.values(&first, &end).await?;
    entries.retain(|entry| entry.contains('='));
    if entries.len() < size && !entries.iter().any(is_mine) {
        let hash = digest(&SHA256, me.url.to_string().as_bytes());
        let id = HEXLOWER.encode(hash.as_ref());
        client.put(&format!("{first}{id:.16}"), &me.entries()).await?;
        return Ok(Progress::Waiting(format!("registered {} at {}", me.name, me.url)));
    }
    entries.truncate(size);
    Ok(if !entries.iter().any(is_mine) {
        let failure =
            Failure::usage(format!("{size} other members have registered for this token"));
        let hint = "run `etcdctl member add`, and use the printed settings instead of discovery";
        Progress::Failed(failure.hint(hint))
    } else if entries.len() < size {
        Progress::Waiting(format!("{} of {size} members have registered", entries.len()))
    } else if parse_initial_cluster(&entries.join(",")).is_ok_and(|it| it.len() < size) {
        let failure = Failure::usage("two members have registered with the same name");
        Progress::Failed(failure.hint("give each member its own --name, and use a new token"))
    } else {
        Progress::Complete(entries.join(","))
    })
}
