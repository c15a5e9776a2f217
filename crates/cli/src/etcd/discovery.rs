//! `--discovery-srv`: finds the initial members in DNS SRV records.

use std::io;

use kvstore::config::Url;
use migration::names::{InitialMember, is_same_endpoint, parse_initial_cluster};

use super::cluster::ADVERTISE;
use super::settings::Settings;
use crate::failure::Failure;

pub(super) const FLAG: &str = "discovery-srv";

/// How the ID of a member that was found in DNS begins.
const ID_PREFIX: &str = "srv_";

/// Returns this member and the others. `look_up` returns the `HOST:PORT` of each record of a name.
///
/// The records have no member names, and all members must derive the same IDs. So each is named
/// after its address.
pub(super) fn members(
    settings: &Settings,
    advertised: &[Url],
    look_up: impl Fn(&str) -> io::Result<Vec<String>>,
) -> Result<(InitialMember, Vec<InitialMember>), Failure> {
    let has_tls = advertised.iter().any(|url| url.has_tls);
    let (ssl, scheme) = if has_tls { ("-ssl", "https") } else { ("", "http") };
    let suffix = settings.text("discovery-srv-name").map_or(String::new(), |it| format!("-{it}"));
    let name = format!("_etcd-server{ssl}{suffix}._tcp.{}", settings.text(FLAG).unwrap_or(""));
    let failed = |problem: String| settings.error(FLAG, format!("{name}: {problem}"));
    let mut addresses = look_up(&name).map_err(|error| {
        failed(error.to_string()).hint("create one SRV record with that name for each member")
    })?;
    addresses.iter_mut().for_each(|address| address.make_ascii_lowercase());
    addresses.sort();
    addresses.dedup();
    let entries =
        addresses.iter().map(|it| format!("{ID_PREFIX}{}={scheme}://{it}", it.replace(':', "-")));
    let mut members = parse_initial_cluster(&Vec::from_iter(entries).join(",")).map_err(failed)?;
    let is_me = |it: &InitialMember| advertised.iter().any(|url| is_same_endpoint(url, &it.url));
    let position = members.iter().position(is_me).ok_or_else(|| {
        failed(format!("this member is not among {}", addresses.join(", ")))
            .hint(format!("set --{ADVERTISE} to one of those addresses"))
    })?;
    Ok((members.remove(position), members))
}
