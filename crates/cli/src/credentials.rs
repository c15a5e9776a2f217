//! The certificates and the login of a command: for its own clients, and for the programs that it
//! starts.

use std::io;
use std::path::{PathBuf, absolute};
use std::sync::{Arc, OnceLock};

use kvstore::client::ServerCondition;
use kvstore::config::{CONFIG_VARIABLE, Config, KeyPairPaths, Source, Transition};
use kvstore::credentials::{
    CA_VARIABLE, CERT_VARIABLE, KEY_VARIABLE, PASSWORD_FILE_VARIABLE, PASSWORD_VARIABLE,
    PLAINTEXT_PASSWORD_VARIABLE, USER_VARIABLE, config_for, config_with_tls,
};
use kvstore::{Client, ClientBuilder};
use tokio::process::Command;

use crate::args::{CredentialArgs, Global, Password, variables};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::password;
use crate::platform::SecretFile;

const CONFIGURED_CERTIFICATE_HINT: &str = "to present another certificate than that in \
    [tls.client], such as a server's own, use --cert and --key";

/// The credentials of a command. The files and the password are read once.
#[derive(Clone)]
pub(crate) struct Credentials {
    /// It never connects. Other clients copy its settings.
    template: Client,
    args: CredentialArgs,
    login: Option<(String, Password)>,
    /// The password for child processes, once the first of them has started.
    password_file: Arc<OnceLock<SecretFile>>,
    /// The configuration file, if it decides about TLS.
    config_file: Option<PathBuf>,
}

impl Credentials {
    /// Reads the credentials for a command that does not otherwise read the configuration.
    pub(crate) fn discover(global: &Global) -> Result<Credentials, Failure> {
        let config = config_for(global.config.as_deref(), &global.endpoints)?;
        Credentials::for_endpoints(&global.credentials, config.as_ref(), &global.endpoints)
    }

    /// The same without the login, for a check whether the old cluster runs. A slow login would
    /// look like a stopped server, whereas a server denies an anonymous request at once.
    ///
    /// The check runs on the machine of the server `id`, which should not have the key of
    /// `[tls.client]`. Without that key, it presents the certificate of the server.
    pub(crate) fn for_probe(global: &Global, id: &str) -> Result<Credentials, Failure> {
        let mut args = CredentialArgs { login: None, password: None, ..global.credentials.clone() };
        let config = config_with_tls(global.config.as_deref())?;
        let has_key = |pair: &&KeyPairPaths| pair.key.path(id).exists();
        if let Some(tls) = config.as_ref().and_then(|config| config.tls.as_ref())
            && tls.transition != Some(Transition::DialPlaintext)
            && let Some(own) = tls.identity.as_ref().filter(has_key)
            && tls.client.as_ref().filter(has_key).is_none()
            && args.cert.is_none()
            && args.cert_key.is_none()
        {
            (args.cert, args.cert_key) = (Some(own.cert.path(id)), Some(own.key.path(id)));
        }
        Credentials::new(&args, config.as_ref())
    }

    /// Reads the credentials. Options and variables override the configuration.
    pub(crate) fn new(
        args: &CredentialArgs,
        config: Option<&Config>,
    ) -> Result<Credentials, Failure> {
        Credentials::for_endpoints(args, config, &[])
    }

    /// The schemes of `endpoints` apply to all clients of the command, whichever server they use.
    fn for_endpoints(
        args: &CredentialArgs,
        config: Option<&Config>,
        endpoints: &[String],
    ) -> Result<Credentials, Failure> {
        let mut builder = config.into_iter().fold(Client::builder(), ClientBuilder::tls_of_config);
        if !endpoints.is_empty() {
            builder = builder.endpoints(endpoints.iter().cloned());
        }
        if args.plaintext_password {
            builder = builder.plaintext_password();
        }
        builder = args.cacert.iter().fold(builder, ClientBuilder::ca_file);
        match (&args.cert, &args.cert_key) {
            (Some(cert), Some(key)) => builder = builder.identity_files(cert, key),
            (None, None) => {}
            _ => {
                return Err(Failure::usage("a client certificate needs both --cert and --key")
                    .detail(format!("their variables are {CERT_VARIABLE} and {KEY_VARIABLE}")));
            }
        }
        // An invalid file is reported before the prompt for the password.
        let mut template = builder.build().map_err(|error| {
            let tls = config.and_then(|config| config.tls.as_ref());
            match args.cert.is_none() && tls.is_some_and(|tls| tls.client.is_some()) {
                true => Failure::from(error).hint(CONFIGURED_CERTIFICATE_HINT),
                false => Failure::from(error),
            }
        })?;
        let login = login(args)?;
        if let Some((user, Password(password))) = &login {
            template = Client::builder().credentials_of(&template).login(user, password).build()?;
        }
        let config_file = config.and_then(|config| match &config.source {
            Source::File(path) => Some(path.clone()),
            Source::Default => None,
        });
        let (args, password_file) = (args.clone(), Arc::default());
        Ok(Credentials { template, args, login, password_file, config_file })
    }

    /// A builder for a client with these credentials.
    pub(crate) fn builder(&self) -> ClientBuilder {
        Client::builder().credentials_of(&self.template)
    }

    /// Makes a `kvctl` or a client library in `command` use the same credentials.
    pub(crate) fn pass_to(&self, command: &mut Command) -> io::Result<()> {
        for (variable, path) in [
            (CA_VARIABLE, &self.args.cacert),
            (CERT_VARIABLE, &self.args.cert),
            (KEY_VARIABLE, &self.args.cert_key),
            (CONFIG_VARIABLE, &self.config_file),
        ] {
            if let Some(path) = path {
                command.env(variable, absolute(path)?);
            }
        }
        if self.args.plaintext_password {
            command.env(PLAINTEXT_PASSWORD_VARIABLE, "true");
        }
        let Some((user, Password(password))) = &self.login else { return Ok(()) };
        command.env(USER_VARIABLE, user);
        let has = |name, value: &str| variables::set(name).is_some_and(|it| it == value);
        if has(PASSWORD_VARIABLE, password) || has(USER_VARIABLE, &format!("{user}:{password}")) {
            command.env(PASSWORD_VARIABLE, password);
            return Ok(());
        }
        // Programs log and pass on their environment, and the user has kept the password out of it.
        let file = match self.password_file.get() {
            Some(file) => file,
            None => {
                let file = SecretFile::new(password)?;
                self.password_file.get_or_init(|| file)
            }
        };
        command.env(PASSWORD_FILE_VARIABLE, &file.path).env_remove(PASSWORD_VARIABLE);
        Ok(())
    }
}

/// For a command that must not proceed while the old cluster runs. A server that rejects this
/// client is running, and may belong to that cluster.
pub(crate) fn check_access(
    address: &str,
    condition: Option<&ServerCondition>,
) -> Result<(), Failure> {
    let Some(condition @ ServerCondition::Refused(_)) = condition else { return Ok(()) };
    let what = format!("cannot check whether {address} belongs to the old cluster: {condition}");
    Err(Failure::new(Exit::Refused, what)
        .detail("nothing was changed")
        .hint("stop that server, or add --force if it belongs to another cluster"))
}

fn login(args: &CredentialArgs) -> Result<Option<(String, Password)>, Failure> {
    let Some(user) = &args.login else {
        return match args.password {
            Some(_) => Err(Failure::usage("--password requires --user").hint(
                "it is the password of a login; for a new password, see: kvctl help user add",
            )),
            None => Ok(None),
        };
    };
    if user.name.is_empty() {
        return Err(Failure::usage("the user name is empty").hint("use --user NAME[:PASSWORD]"));
    }
    let given = match &args.password {
        Some(Password(text)) if text == "-" => Some(password::read_stdin()?),
        Some(password) => Some(password.clone()),
        None => args.implied_password()?,
    };
    let password = match given {
        Some(password) => password,
        None => password::prompt_for_login(&user.name)?.ok_or_else(|| {
            Failure::usage(format!("no password for {}, and no terminal to ask on", user.name))
                .hint(format!(
                    "set {PASSWORD_VARIABLE}, or use --password - to read standard input"
                ))
        })?,
    };
    Ok(Some((user.name.clone(), password)))
}
