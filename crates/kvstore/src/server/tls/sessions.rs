//! The established connections whose other side presented a certificate. After a reload they are
//! verified again, so that a revocation or the removal of a CA also ends them. As in TLS
//! itself, a certificate that expires after the handshake ends no connection.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use rustls::pki_types::{CertificateDer, UnixTime};

use super::credentials::{Credentials, Purpose};
use super::port::Port;
use super::rejections::Rejections;
use crate::clock::unix_time;
use crate::tls::{Remote, explain_tls};
use crate::transport::tls_session::Revocation;

#[derive(Debug, Default)]
pub(super) struct Sessions(RefCell<Vec<Session>>);

#[derive(Clone, Debug)]
pub(super) struct Session {
    chain: Arc<[CertificateDer<'static>]>,
    /// The credentials that verified the chain last.
    verified_by: Weak<Credentials>,
    /// When the handshake ended.
    established: UnixTime,
    purpose: Purpose,
    remote: SocketAddr,
    /// The connection owns it.
    revocation: Weak<Revocation>,
}

impl Session {
    fn is_open(&self) -> bool {
        self.revocation.strong_count() > 0
    }

    /// Ends the connection unless `credentials` accept its certificate.
    pub(super) fn verify(&self, credentials: &Credentials, rejections: &Rejections) {
        let Some(revocation) = self.revocation.upgrade() else { return };
        let verified = credentials.verify_at(self.purpose, &self.chain, self.established);
        let Err(error) = verified else { return };
        // A CA that was renewed may be valid only from a time after the handshake.
        if credentials.verify(self.purpose, &self.chain).is_ok() {
            return;
        }
        revocation.revoke();
        let (port, other) = match self.purpose {
            Purpose::Client | Purpose::PeerHttp => (Port::Native, Remote::Client),
            Purpose::Peer | Purpose::Dial => (Port::Native, Remote::Peer),
            Purpose::Http => (Port::Http, Remote::Client),
            Purpose::Metrics => (Port::Metrics, Remote::Client),
        };
        let reason = format!("closed after a reload: {}", explain_tls(&error, other));
        rejections.report(port, self.remote, reason);
    }
}

impl Sessions {
    /// Registers a connection that `credentials` have verified.
    pub(super) fn add(
        &self,
        chain: &[CertificateDer<'static>],
        credentials: &Arc<Credentials>,
        purpose: Purpose,
        remote: SocketAddr,
    ) -> Arc<Revocation> {
        let revocation = Arc::default();
        if !chain.is_empty() {
            self.0.borrow_mut().push(Session {
                chain: chain.into(),
                verified_by: Arc::downgrade(credentials),
                established: UnixTime::since_unix_epoch(unix_time()),
                purpose,
                remote,
                revocation: Arc::downgrade(&revocation),
            });
        }
        revocation
    }

    /// Forgets closed connections, and returns those that `credentials` have yet to verify. They
    /// include a connection whose handshake began before a reload and ended after it.
    pub(super) fn take_unverified(&self, credentials: &Arc<Credentials>) -> Vec<Session> {
        let (mut sessions, current) = (self.0.borrow_mut(), Arc::downgrade(credentials));
        sessions.retain(Session::is_open);
        let stale = sessions.iter_mut().filter(|it| !it.verified_by.ptr_eq(&current));
        let mark = |session: &mut Session| {
            session.verified_by = Weak::clone(&current);
            session.clone()
        };
        stale.map(mark).collect()
    }
}
