//! The peer URLs of members and reservations, and the changes that set them.
//!
//! The configuration records URLs only where needed. Otherwise a member has one URL, which consists
//! of its address and the scheme that it has published.

use raft::node::{AddressUrls, Configuration, Member, Reservation, ReservationChange};

use super::error::{ErrorKind, MemberError, ServiceError};
use super::publisher::attributes_of;
use crate::config::Url;
use crate::etcd_members::peer_urls;
use crate::store::{MemberAttributes, Store, UrlList};

pub(super) fn plan_reservation(
    configuration: &Configuration,
    reservation: &Reservation,
    urls: &[String],
) -> Result<ReservationChange, MemberError> {
    check_unused(configuration, &reservation.address, None)?;
    Url::parse_peers(urls).try_for_each(|url| check_unused(configuration, &url.address, None))?;
    let reserve = ReservationChange::Reserve(reservation.clone());
    if urls.is_empty() {
        return Ok(reserve);
    }
    let urls = AddressUrls::new(&reservation.address, urls.to_vec());
    Ok(ReservationChange::SetUrls(vec![urls], Some(Box::new(reserve))))
}

pub(super) fn plan_reservation_update(
    configuration: &Configuration,
    old: &Reservation,
    urls: &UrlList,
) -> Result<ReservationChange, ServiceError> {
    let Url { has_tls, address } = choose_unused(configuration, urls, &old.address)?;
    let new = Reservation::new(old.id, &address, has_tls, old.role);
    let update = (new != *old).then(|| Box::new(ReservationChange::Update(new)));
    let urls = AddressUrls::new(address, urls.as_slice().to_vec());
    Ok(ReservationChange::SetUrls(vec![urls], update))
}

pub(super) fn plan_member_update(
    (configuration, store): (&Configuration, &Store),
    member: Member,
    urls: &UrlList,
) -> Result<ReservationChange, ServiceError> {
    let old = configuration.address_of_member(member).ok_or(MemberError::NotFound)?;
    let Url { has_tls, address } = choose_unused(configuration, urls, old)?;
    let mut changes = vec![AddressUrls::new(&address, urls.as_slice().to_vec())];
    // After its restart, the member assumes its new scheme for all peers without recorded URLs.
    for (other, at) in configuration.addresses().filter(|(_, at)| *at != old) {
        let published = attributes_of(store, other);
        if *published != MemberAttributes::NONE && published.peer_has_tls() != has_tls {
            changes.push(AddressUrls::new(at, peer_urls(configuration, at, !has_tls)));
        }
    }
    let has_moved = !old.eq_ignore_ascii_case(&address);
    let update = has_moved.then(|| Box::new(ReservationChange::SetAddress(member, address)));
    Ok(ReservationChange::SetUrls(changes, update))
}

/// Returns the URL that supplies the new address of the member or reservation at `owner`.
fn choose_unused(
    configuration: &Configuration,
    urls: &UrlList,
    owner: &str,
) -> Result<Url, ServiceError> {
    let urls = Vec::from_iter(Url::parse_peers(urls.as_slice()));
    urls.iter().try_for_each(|url| check_unused(configuration, &url.address, Some(owner)))?;
    let invalid = || ServiceError::not_applied(ErrorKind::Invalid, "no peer URL is valid");
    urls.into_iter().min_by_key(Url::rank).ok_or_else(invalid)
}

/// Fails if a member or a reservation is reachable at `address`, other than the one at `owner`.
fn check_unused(
    configuration: &Configuration,
    address: &str,
    owner: Option<&str>,
) -> Result<(), MemberError> {
    let reserved = configuration.reservations().iter().map(|it| it.address.as_str());
    let listed = configuration.addresses().map(|(_, at)| at).chain(reserved);
    let is_used = listed.filter(|at| Some(*at) != owner).any(|at| {
        let mut urls = Url::parse_peers(configuration.urls_of(at).unwrap_or_default());
        at.eq_ignore_ascii_case(address) || urls.any(|url| url.is_at(address))
    });
    if is_used { Err(MemberError::AddressInUse) } else { Ok(()) }
}
