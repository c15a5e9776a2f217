//! A client of the binary protocol that sends raw frames in any version.

use bytes::{Bytes, BytesMut};
use kvstore::store::auth::AuthError;
use kvstore::store::command::Command;
use kvstore::store::{Condition, Operation, SessionTag};
use kvstore::wire::auth::{AuthFailure, Login, Secret};
use kvstore::wire::frame::{self, FRAME_BYTES_MAX};
use kvstore::wire::handshake::VersionRange;
use kvstore::wire::request::{Get, Write};
use kvstore::wire::{
    ClusterClaim, Consistency, Frame, Hello, Kind, Message, PROTOCOL_VERSION_MAX, Response, Role,
    Route,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use verify::cluster::eventually;

use crate::permissions::fixture::{Fixture, LIMIT};
use crate::permissions::rules::{Outcome, Who};

pub(crate) const TIMEOUT_MS: u32 = 30_000;

pub(crate) struct Connection {
    stream: TlsStream<TcpStream>,
    unread: BytesMut,
    request_id: u64,
}

pub(crate) fn body_of(message: &impl Message) -> Bytes {
    let mut body = BytesMut::new();
    message.encode_body(&mut body);
    body.freeze()
}

pub(crate) fn get(key: &'static str, consistency: Consistency) -> Get {
    Get { timeout_ms: TIMEOUT_MS, consistency, route: Route::Any, key: key.into() }
}

pub(crate) fn write(command: Bytes) -> Write {
    Write { timeout_ms: TIMEOUT_MS, route: Route::Any, command }
}

pub(crate) fn set(key: &str, session: Option<SessionTag>) -> Write {
    let operation = Operation::Set { key: key.as_bytes(), value: b"", condition: Condition::None };
    write(Command { session, operation }.to_bytes())
}

pub(crate) fn login(user: &str, password: &str) -> Login {
    Login { timeout_ms: TIMEOUT_MS, user: user.into(), password: Secret(password.into()) }
}

pub(crate) fn outcome(response: &Frame) -> Outcome {
    let text = match response.kind {
        Kind::AUTH_FAILURE => AuthFailure::decode_body(&response.body).unwrap().error.to_string(),
        Kind::ERROR => match Response::decode(response).unwrap() {
            Response::Error(error) => error.text,
            other => panic!("not an error: {other:?}"),
        },
        _ => return Outcome::Allowed,
    };
    match text {
        _ if text == AuthError::LoginRequired.to_string() => Outcome::LoginRequired,
        _ if text == AuthError::InvalidLogin.to_string() => Outcome::InvalidLogin,
        _ if text.starts_with("permission denied") => Outcome::Denied,
        _ => Outcome::Failed(text),
    }
}

impl Connection {
    /// Connects with a certificate of this name, as soon as the server accepts clients.
    pub(crate) fn open(fixture: &Fixture, id: &str, name: Option<&str>, version: u16) -> Self {
        let address = fixture.cluster.server(id).address();
        eventually("a connection", LIMIT, || {
            let stream = fixture.wait(fixture.authority.connect(address, name, "kvctl")).ok()?;
            let mut connection = Connection { stream, unread: BytesMut::new(), request_id: 0 };
            let versions = VersionRange { min: version, max: version };
            let hello = Hello { versions, role: Role::Client(ClusterClaim::Any) };
            let response = connection.exchange(fixture, Kind::HELLO, &body_of(&hello))?;
            (response.kind == Kind::WELCOME).then_some(connection)
        })
    }

    /// Connects as a caller of the matrix, with its certificate.
    pub(crate) fn of(fixture: &Fixture, id: &str, who: Who) -> Connection {
        let name = who.name();
        Self::open(fixture, id, (who != Who::Anonymous).then_some(&name), PROTOCOL_VERSION_MAX)
    }

    /// The same with a password, if the caller has one.
    pub(crate) fn logged_in(fixture: &Fixture, id: &str, who: Who, version: u16) -> Connection {
        let name = who.name();
        if matches!(who, Who::Anonymous | Who::Stranger) {
            return Self::open(fixture, id, (who != Who::Anonymous).then_some(&name), version);
        }
        let mut connection = Connection::open(fixture, id, Some("root"), version);
        let logged_in = connection.outcome(fixture, &login(&name, &name)) == Outcome::Allowed;
        assert_eq!(logged_in, who != Who::Invalid, "{who:?}");
        connection
    }

    pub(crate) fn send(&mut self, fixture: &Fixture, kind: Kind, body: &[u8]) {
        self.request_id += u64::from(kind != Kind::HELLO);
        let (mut out, fill) = (BytesMut::new(), |out: &mut BytesMut| out.extend_from_slice(body));
        frame::encode_with(&mut out, kind, self.request_id, FRAME_BYTES_MAX, fill).unwrap();
        // A closed connection shows when reading.
        let _ = fixture.wait(self.stream.write_all(&out));
        let _ = fixture.wait(self.stream.flush());
    }

    /// The first frame of the response to the latest request, unless the server has disconnected.
    pub(crate) fn receive(&mut self, fixture: &Fixture) -> Option<Frame> {
        loop {
            match frame::decode(&mut self.unread, FRAME_BYTES_MAX).unwrap() {
                // The request ID of a welcome has flags.
                Some(frame) if frame.kind == Kind::WELCOME => return Some(frame),
                Some(frame) if frame.request_id == self.request_id => return Some(frame),
                Some(_) => {}
                None if fixture.wait(self.stream.read_buf(&mut self.unread)).ok()? == 0 => {
                    return None;
                }
                None => {}
            }
        }
    }

    pub(crate) fn exchange(&mut self, fixture: &Fixture, kind: Kind, body: &[u8]) -> Option<Frame> {
        self.send(fixture, kind, body);
        self.receive(fixture)
    }

    pub(crate) fn call<M: Message>(&mut self, fixture: &Fixture, request: &M) -> Frame {
        self.exchange(fixture, M::KIND, &body_of(request)).expect("a response")
    }

    pub(crate) fn response(&mut self, fixture: &Fixture, request: &impl Message) -> Response {
        Response::decode(&self.call(fixture, request)).unwrap()
    }

    pub(crate) fn outcome(&mut self, fixture: &Fixture, request: &impl Message) -> Outcome {
        outcome(&self.call(fixture, request))
    }
}
