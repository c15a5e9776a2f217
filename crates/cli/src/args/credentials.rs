//! The options for TLS and the login, and the removal of passwords from words that are shown again.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, ValueHint};
use kvstore::credentials::{
    CA_VARIABLE, CERT_VARIABLE, KEY_VARIABLE, PLAINTEXT_PASSWORD_VARIABLE, USER_VARIABLE,
    password_from_env,
};

use super::command_line::CommandLine;
use super::variables;
use crate::quote::quoted;

/// The certificates and the login of client commands.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct CredentialArgs {
    /// Connect with TLS, and verify servers with this CA bundle [default: `ca` in `[tls]`]
    #[arg(long, global = true, env = CA_VARIABLE, hide_env_values = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,

    /// Client certificate for TLS [default: `cert` in `[tls.client]`]
    #[arg(long, global = true, env = CERT_VARIABLE, hide_env_values = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Private key of the client certificate [default: `key` in `[tls.client]`]
    #[arg(
        long = "key",
        global = true,
        env = KEY_VARIABLE,
        hide_env_values = true,
        value_name = "FILE"
    )]
    pub(crate) cert_key: Option<PathBuf>,

    /// Log in as this user; without a password, prompt for it
    #[arg(
        long = "user",
        global = true,
        env = USER_VARIABLE,
        hide_env_values = true,
        value_name = "NAME[:PASSWORD]",
        value_hint = ValueHint::Other
    )]
    pub(crate) login: Option<UserArg>,

    #[arg(long, global = true, value_name = "PASSWORD", value_hint = ValueHint::Other, help = "\
Password for --user, or `-` to read it from the first line of standard input \
[default: KVCTL_PASSWORD, or the file KVCTL_PASSWORD_FILE]")]
    pub(crate) password: Option<Password>,

    /// Allow passwords to cross the network without TLS, as `http://` on every address does
    #[arg(long, global = true, env = PLAINTEXT_PASSWORD_VARIABLE, hide_env_values = true)]
    pub(crate) plaintext_password: bool,
}

impl CredentialArgs {
    /// The options as the environment sets them, where no parser runs.
    pub(crate) fn from_variables() -> CredentialArgs {
        let path = |name| variables::set(name).map(PathBuf::from);
        CredentialArgs {
            cacert: path(CA_VARIABLE),
            cert: path(CERT_VARIABLE),
            cert_key: path(KEY_VARIABLE),
            login: variables::set(USER_VARIABLE).and_then(|it| it.to_str()?.parse().ok()),
            password: None,
            plaintext_password: variables::set(PLAINTEXT_PASSWORD_VARIABLE)
                .is_some_and(|value| value == "true"),
        }
    }

    /// The password from `--user` or the environment, unless `--password` overrides it.
    pub(crate) fn implied_password(&self) -> Result<Option<Password>, kvstore::Error> {
        match self.login.as_ref().and_then(|user| user.password.clone()) {
            Some(password) => Ok(Some(password)),
            None => Ok(password_from_env()?.map(Password)),
        }
    }

    /// The typed options without the password, quoted for a suggested command.
    pub(super) fn typed(&self, line: &CommandLine<'_>) -> Vec<String> {
        let options = [
            ("cacert", "--cacert", self.cacert.as_ref().map(quoted)),
            ("cert", "--cert", self.cert.as_ref().map(quoted)),
            ("cert_key", "--key", self.cert_key.as_ref().map(quoted)),
            ("login", "--user", self.login.as_ref().map(|user| quoted(&user.name))),
        ];
        let typed = options.into_iter().filter(|(id, ..)| line.has_option(id));
        let typed = typed.filter_map(|(_, option, value)| Some(format!("{option} {}", value?)));
        let flag = line.has_option("plaintext_password").then(|| "--plaintext-password".to_owned());
        typed.chain(flag).collect()
    }
}

/// A password, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Password(pub(crate) String);

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password(..)")
    }
}

impl FromStr for Password {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Password, Infallible> {
        Ok(Password(text.to_owned()))
    }
}

/// `NAME` or `NAME:PASSWORD`. Parsing cannot fail, because the parser's error would show the text.
#[derive(Clone, Debug)]
pub(crate) struct UserArg {
    pub(crate) name: String,
    pub(crate) password: Option<Password>,
}

impl FromStr for UserArg {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<UserArg, Infallible> {
        Ok(match text.split_once(':') {
            Some((name, password)) => {
                UserArg { name: name.to_owned(), password: Some(password.parse()?) }
            }
            None => UserArg { name: text.to_owned(), password: None },
        })
    }
}

/// The words of a command without the passwords in its options. The command that remains prompts
/// for the password.
pub(crate) fn without_passwords(words: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let (mut words, mut kept) = (words.into_iter().peekable(), Vec::new());
    while let Some(word) = words.next() {
        match word.as_bytes() {
            b"--" => kept.extend([word].into_iter().chain(words.by_ref())),
            b"--password" => drop(words.next()),
            b"--user" => kept.extend([word].into_iter().chain(words.next().map(before_colon))),
            bytes if bytes.starts_with(b"--password=") => {}
            bytes if bytes.starts_with(b"--user=") => kept.push(before_colon(word)),
            _ => kept.push(word),
        }
    }
    kept
}

/// Whether a line of the shell may contain a password. It errs towards yes, because a mistyped
/// command contains the same password as a correct one.
pub(crate) fn may_contain_password(line: &str) -> bool {
    let line = line.to_lowercase();
    let words: Vec<&str> = line.split_whitespace().collect();
    let is_option = |word: &&str| word.starts_with("--user") || word.contains("-password");
    let has_operands = words.windows(4).any(|words| {
        matches!(words, ["user" | "users" | "auth", "add" | "passwd" | "reset-root", ..])
    });
    let is_about_users = words.iter().any(|word| matches!(*word, "user" | "users" | "auth"));
    has_operands
        || (is_about_users && line.contains(':'))
        || words
            .iter()
            .filter(|it| !matches!(**it, "--no-password" | "--plaintext-password"))
            .any(is_option)
}

pub(super) fn before_colon(word: OsString) -> OsString {
    OsStr::from_bytes(word.as_bytes().split(|byte| *byte == b':').next().unwrap_or_default()).into()
}

#[cfg(test)]
mod tests {
    use super::{may_contain_password, without_passwords};

    #[test]
    fn a_repeated_command_keeps_the_user_and_loses_the_password() {
        for (typed, kept) in [
            ("--user ana:secret set a b:c", "--user ana set a b:c"),
            ("set a 1 --user=ana:se:cret", "set a 1 --user=ana"),
            ("--user ana --password secret get a", "--user ana get a"),
            ("get --password=secret -- --password x", "get -- --password x"),
        ] {
            let words = without_passwords(typed.split(' ').map(Into::into));
            assert_eq!(words.join(" ".as_ref()), kept);
        }
    }

    #[test]
    fn lines_with_passwords_are_recognized_even_if_they_are_wrong() {
        for line in [
            "user add ana:secret",
            "-o json user add 'ana:two words",
            "kvctl user ad ana:secret",
            "user passwd ana secret",
            "-o json user passwd ana secret",
            "get a --user ana:secret",
            "user add ana --new-user-password secret",
        ] {
            assert!(may_contain_password(line), "{line}");
        }
        for line in
            ["user add ana", "user list", "set user:1 ana", "role grant-permission r read a:"]
        {
            assert!(!may_contain_password(line), "{line}");
        }
    }
}
