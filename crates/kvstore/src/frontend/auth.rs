//! The calls of a [`Handle`] for logging in, and for managing users and roles.

use std::sync::Arc;
use std::time::Duration;

use raft::node::Term;
use tokio::task::spawn_blocking;

use super::handle::{Handle, into_view};
use super::passwords::check_hash;
use super::tokens::{Login, Token, digest_of};
use crate::activity::{InFlight, Subject};
use crate::service::{
    Admin, Caller, ErrorKind, Operation, Response, ResponseBody, Scope, ServiceError,
};
use crate::store::auth::{
    Auth, AuthChange, AuthError, Password, Permission, PermissionKind, ROOT, User,
};
use crate::store::{Extension, FeatureLevel, Keys, Revision, View, WriteError, WriteOutcome};
use crate::wire::auth::{AuthRequest, AuthResponse, Secret};
use crate::wire::request::Consistency;

/// A result, with the term and the revision of this server.
pub type Stamped<T> = (T, Term, Revision);

impl Handle {
    /// Verifies a password, and returns the caller for further requests. Returns `None` if auth is
    /// disabled.
    ///
    /// This works without a leader, so that an operator can inspect a cluster that has lost its
    /// quorum. If the password has changed meanwhile, every fresher state rejects the caller.
    ///
    /// # Errors
    /// The name or the password is wrong, or too many passwords are waiting to be checked.
    pub async fn log_in(
        &self,
        (user, password): (&str, Secret),
        timeout: Duration,
    ) -> Result<Option<Caller>, ServiceError> {
        let deadline = self.now() + timeout;
        let wait = self.election_timeout().min(timeout / 2);
        let fresh = match self.state().has_leader {
            false => None,
            true => self.read_auth(Caller::Server, Scope::Root, wait).await.ok(),
        };
        let auth = match fresh {
            Some((view, ..)) => Some(Arc::clone(view.auth())),
            None => self.applied_view().await.map(|view| Arc::clone(view.auth())),
        };
        let Some(auth) = auth.filter(|auth| auth.is_enabled()) else { return Ok(None) };
        Ok(Some(Caller::Login(self.verify(auth, (user, password), deadline).await?)))
    }

    /// Verifies a password, and returns a token that works on every member. Other logins of the
    /// user may get the same token.
    ///
    /// # Errors
    /// As for [`log_in`](Self::log_in) and [`call`](Self::call), or auth is disabled.
    pub async fn issue_token(
        &self,
        credentials: (&str, Secret),
        timeout: Duration,
    ) -> Result<Stamped<Secret>, ServiceError> {
        let deadline = self.now() + timeout;
        let auth = self.enabled_auth(timeout).await?;
        let claims = Login { user: credentials.0.to_owned(), auth_revision: auth.revision() };
        let login = self.verify(auth, credentials, deadline).await?;
        // Concurrent logins wait here for the token of the first one.
        let mut issued = self.issued_tokens().lock().await;
        let view = self.current_view().await?;
        if let Some(token) = issued.reusable(login, &view, &self.login_policy().ages) {
            return Ok((token.text, self.state().term, view.revision()));
        }
        let token = self.new_token(claims).await?;
        let change = AuthChange::AddToken(login, token.digest());
        let Response { term, revision, body } =
            self.propose_auth(Caller::Server, change, self.time_until(deadline)).await?;
        if let ResponseBody::Written(index, _) = body {
            issued.insert(login, (index.0, token.clone()), &view);
        }
        Ok((token.text, term, revision))
    }

    /// Like [`issue_token`](Self::issue_token), with a token that no other login gets, so that
    /// [`log_out`](Self::log_out) can end it. Below feature level 6, the token is a shared one.
    ///
    /// # Errors
    /// As for [`issue_token`](Self::issue_token).
    pub async fn issue_private_token(
        &self,
        credentials: (&str, Secret),
        timeout: Duration,
    ) -> Result<Secret, ServiceError> {
        let deadline = self.now() + timeout;
        let auth = self.enabled_auth(timeout).await?;
        if self.state().level < FeatureLevel::FENCES {
            return Ok(self.issue_token(credentials, self.time_until(deadline)).await?.0);
        }
        let login = self.verify(auth, credentials, deadline).await?;
        let token = Token::new(self.login_policy().token_lifetime)?;
        let change = AuthChange::AddPrivateToken(login, token.digest());
        self.propose_auth(Caller::Server, change, self.time_until(deadline)).await?;
        Ok(token.text)
    }

    /// Ends a private token on every member. It may have expired on this server while another one
    /// still extends it.
    ///
    /// # Errors
    /// As for [`call`](Self::call), or the token is not a private token that the store has.
    pub async fn log_out(&self, token: &[u8], timeout: Duration) -> Result<(), ServiceError> {
        let (deadline, digest) = (self.now() + timeout, digest_of(token));
        let auth = self.enabled_auth(timeout).await?;
        let caller = match auth.user_of(&Caller::Token(digest)) {
            Ok(user) if user.has_private_token(digest) => {
                let change = AuthChange::RemovePrivateToken(digest);
                let timeout = self.time_until(deadline);
                return self.propose_auth(Caller::Server, change, timeout).await.map(drop);
            }
            Ok(_) => Caller::Token(digest),
            // A displaced token or a JWT is valid although the store does not have it.
            Err(_) => self.token_caller(token).await?,
        };
        auth.user_of(&caller)?;
        let message = "other logins may share this token, so a logout cannot end it; that needs a \
                       token from POST /v1/token, at feature level 6";
        Err(ServiceError::not_applied(ErrorKind::Invalid, message))
    }

    /// The current users and roles, unless auth is disabled.
    async fn enabled_auth(&self, timeout: Duration) -> Result<Arc<Auth>, ServiceError> {
        let auth = Arc::clone(self.read_auth(Caller::Server, Scope::Root, timeout).await?.0.auth());
        if auth.is_enabled() { Ok(auth) } else { Err(AuthError::NotEnabled.into()) }
    }

    async fn new_token(&self, login: Login) -> Result<Token, ServiceError> {
        let lifetime = self.login_policy().token_lifetime;
        // Members of earlier releases would reject a JWT that this server has issued.
        let signer = self.login_policy().jwt_signer.clone();
        let Some(signer) = signer.filter(|_| self.state().level >= FeatureLevel::LARGE) else {
            return Token::new(lifetime);
        };
        let signed = spawn_blocking(move || Token::signed(lifetime, &signer, &login)).await;
        signed.map_err(|_| ServiceError::shutting_down())?
    }

    /// Reads or changes users and roles.
    ///
    /// # Errors
    /// As for [`call`](Self::call), with an [`AuthError`] if the store has refused the change.
    pub async fn manage_auth(
        &self,
        caller: Caller,
        request: AuthRequest,
        timeout: Duration,
    ) -> Result<Stamped<AuthResponse>, ServiceError> {
        let deadline = self.now() + timeout;
        // A change is authorized when it is applied. This check keeps other callers from making the
        // server hash passwords.
        let (consistency, level) = (Consistency::Linearizable, FeatureLevel::BASE);
        let read = Operation::Read { consistency, level, scope: scope_of(&request) };
        let checked = self.call_unrecorded(caller.clone(), read, (self.now(), timeout)).await;
        let checked = checked.inspect_err(|error| {
            InFlight::of(self.client(), &caller, Subject::of_auth(&request))
                .set_outcome(Some(error));
        })?;
        let (term, revision, view) = (checked.term, checked.revision, into_view(checked)?);
        let (auth, mut response) = (Arc::clone(view.auth()), AuthResponse::Done);
        drop(view);
        let hash =
            async |password| self.passwords().hash(password, self.time_until(deadline)).await;
        let change = match request {
            AuthRequest::Status
            | AuthRequest::ListUsers
            | AuthRequest::GetUser(_)
            | AuthRequest::ListRoles
            | AuthRequest::GetRole(_) => return Ok((report(&auth, &request)?, term, revision)),
            AuthRequest::Enable => AuthChange::Enable,
            AuthRequest::Disable => AuthChange::Disable,
            AuthRequest::AddUser(name, None) => AuthChange::AddUser(name, None),
            AuthRequest::AddUser(name, Some(it)) => {
                AuthChange::AddUser(name, Some(hash(it).await?))
            }
            AuthRequest::DeleteUser(name) => AuthChange::DeleteUser(name),
            AuthRequest::SetPassword(name, password) => {
                if auth.user(&name).is_some_and(|user| *user.password() == Password::Never) {
                    response = AuthResponse::PasswordIgnored;
                }
                AuthChange::SetPassword(name, Some(hash(password).await?))
            }
            AuthRequest::GrantRole(user, role) => AuthChange::GrantRole(user, role),
            AuthRequest::RevokeRole(user, role) => AuthChange::RevokeRole(user, role),
            AuthRequest::AddRole(name) => AuthChange::AddRole(name),
            AuthRequest::DeleteRole(name) => AuthChange::DeleteRole(name),
            AuthRequest::GrantPermission(role, it) => AuthChange::GrantPermission(role, it),
            AuthRequest::RevokePermission(role, key, end) => {
                AuthChange::RevokePermission(role, key, end)
            }
        };
        let ((), term, revision) =
            self.change_auth(caller, change, self.time_until(deadline)).await?;
        Ok((response, term, revision))
    }

    /// Applies a change whose password, if it has one, is already hashed.
    ///
    /// # Errors
    /// As for [`manage_auth`](Self::manage_auth), or the hash is not a usable bcrypt hash.
    pub async fn change_auth(
        &self,
        caller: Caller,
        change: AuthChange,
        timeout: Duration,
    ) -> Result<Stamped<()>, ServiceError> {
        if let AuthChange::AddUser(_, Some(hash))
        | AuthChange::SetPassword(_, Some(hash))
        | AuthChange::ResetRoot(hash) = &change
        {
            check_hash(hash)?;
        }
        let response = self.propose_auth(caller, change, timeout).await?;
        Ok(((), response.term, response.revision))
    }

    async fn propose_auth(
        &self,
        caller: Caller,
        change: AuthChange,
        timeout: Duration,
    ) -> Result<Response, ServiceError> {
        let response = self.write(caller, Extension::Auth(change).to_bytes(None), timeout).await?;
        match response.body {
            ResponseBody::Written(_, Ok(WriteOutcome::Recorded)) => Ok(response),
            ResponseBody::Written(_, Err(WriteError::Rejected(rejection))) => {
                Err(ServiceError::not_applied(ErrorKind::Unsupported, rejection.to_string()))
            }
            _ => Err(ServiceError::unknown(ErrorKind::Internal, "unexpected result of a change")),
        }
    }

    pub(super) async fn read_auth(
        &self,
        caller: Caller,
        scope: Scope,
        timeout: Duration,
    ) -> Result<Stamped<Arc<View>>, ServiceError> {
        let (consistency, level) = (Consistency::Linearizable, FeatureLevel::BASE);
        let read = Operation::Read { consistency, level, scope };
        match self.call(caller, read, timeout).await? {
            Response { term, revision, body: ResponseBody::View(it) } => Ok((it, term, revision)),
            _ => Err(ServiceError::not_applied(ErrorKind::Internal, "a read returned no view")),
        }
    }

    /// What this server has applied, unless it has no store.
    pub(super) async fn applied_view(&self) -> Option<Arc<View>> {
        let operation = Operation::Admin(Box::new(Admin::Credentials));
        let time = (self.now(), Duration::ZERO);
        self.call_unrecorded(Caller::Server, operation, time).await.and_then(into_view).ok()
    }

    /// Returns the index of the entry that has set the password.
    async fn verify(
        &self,
        auth: Arc<Auth>,
        (user, password): (&str, Secret),
        deadline: Duration,
    ) -> Result<u64, ServiceError> {
        // A name that no user has may be a password that was typed in the wrong place.
        let named = auth.user(user).map_or(Caller::Anonymous, |_| Caller::certificate(user));
        let mut in_flight = InFlight::of(self.client(), &named, Subject::login());
        let expected = match auth.user(user).map(User::password) {
            Some(Password::Set(index, hash)) => Some((*index, hash.clone())),
            Some(Password::Never | Password::Removed) | None => None,
        };
        drop(auth);
        let verified = match self.login_policy().accepts_passwords {
            true => self.passwords().verify(password, expected, self.time_until(deadline)).await,
            false => Err(AuthError::WrongPassword.into()),
        };
        in_flight.set_outcome(verified.as_ref().err());
        verified
    }

    fn time_until(&self, deadline: Duration) -> Duration {
        deadline.saturating_sub(self.now())
    }
}

fn scope_of(request: &AuthRequest) -> Scope {
    match request {
        AuthRequest::Status => Scope::AnyUser,
        AuthRequest::GetUser(name) => Scope::User(name.as_str().into()),
        AuthRequest::GetRole(name) => Scope::Role(name.as_str().into()),
        _ => Scope::Root,
    }
}

fn report(auth: &Auth, request: &AuthRequest) -> Result<AuthResponse, AuthError> {
    Ok(match request {
        AuthRequest::ListUsers => {
            AuthResponse::Names(auth.users().map(|user| user.name().into()).collect())
        }
        AuthRequest::ListRoles => {
            AuthResponse::Names(auth.roles().map(|(name, _)| name.into()).collect())
        }
        AuthRequest::GetUser(name) => {
            let user = auth.user(name).ok_or(AuthError::UserNotFound)?;
            let has_password = matches!(user.password(), Password::Set(..));
            AuthResponse::User { roles: user.roles().map(String::from).collect(), has_password }
        }
        AuthRequest::GetRole(name) => {
            let granted = auth.permissions(name).ok_or(AuthError::RoleNotFound)?;
            let all = Permission::new(PermissionKind::ReadWrite, &Keys::Prefix("".into()));
            AuthResponse::Permissions(if name == ROOT { vec![all] } else { granted.to_vec() })
        }
        _ => AuthResponse::Status { is_enabled: auth.is_enabled(), revision: auth.revision() },
    })
}
