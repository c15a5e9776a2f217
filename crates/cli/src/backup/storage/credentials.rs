//! The keys for S3. They come from variables or a named file, never from a metadata service.

use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::text_lines::read_small_file;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Credentials {
    pub(super) key_id: String,
    pub(super) secret: String,
    pub(super) session_token: Option<String>,
}

pub(super) enum CredentialSource {
    Variables(Credentials),
    /// A file and a profile. The file is read for each request, so that keys can be rotated.
    File(PathBuf, String),
}

/// The value of a variable that is set and not empty.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

impl Credentials {
    /// `get` finds a setting by the name of its variable.
    fn from_settings(get: impl Fn(&str) -> Option<String>) -> Option<Credentials> {
        let (key_id, secret) = (get("AWS_ACCESS_KEY_ID")?, get("AWS_SECRET_ACCESS_KEY")?);
        Some(Credentials { key_id, secret, session_token: get("AWS_SESSION_TOKEN") })
    }

    /// Reads a profile of AWS's credentials file. Lines before the first profile count too.
    fn from_text(text: &str, profile: &str) -> Option<Credentials> {
        let mut is_selected = true;
        let settings = Vec::from_iter(text.lines().map(str::trim).filter_map(|line| {
            if let Some(name) = line.strip_prefix('[').and_then(|it| it.split(']').next()) {
                is_selected = name.trim().trim_start_matches("profile ") == profile;
            }
            line.split_once('=').filter(|_| is_selected)
        }));
        Credentials::from_settings(|name| {
            let found = settings.iter().rfind(|(key, _)| key.trim().eq_ignore_ascii_case(name));
            // No key contains a space or a quote, so a further word is a comment.
            let word = found?.1.split_whitespace().next()?.trim_matches(['"', '\'']);
            (!word.is_empty()).then(|| word.to_owned())
        })
    }
}

impl CredentialSource {
    pub(super) fn find(file: Option<&Path>) -> Result<CredentialSource, Failure> {
        if let (None, Some(credentials)) = (file, Credentials::from_settings(variable)) {
            return Ok(CredentialSource::Variables(credentials));
        }
        let named = || variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        let path = file.map(Path::to_owned).or_else(named).ok_or_else(|| {
            Failure::usage("no credentials for S3 were given").hint(
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add --s3-credentials FILE",
            )
        })?;
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
        let source = CredentialSource::File(path, profile);
        source.get().map_err(Failure::usage)?;
        Ok(source)
    }

    pub(super) fn get(&self) -> Result<Credentials, String> {
        match self {
            CredentialSource::Variables(credentials) => Ok(credentials.clone()),
            CredentialSource::File(path, profile) => {
                Credentials::from_text(&read_small_file(path)?, profile).ok_or_else(|| {
                    let path = path.display();
                    format!(
                        "{path} lacks aws_access_key_id or aws_secret_access_key in the profile \
                         [{profile}]; AWS_PROFILE selects the profile"
                    )
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;

    #[test]
    fn a_profile_is_read_from_a_credentials_file() {
        let text = "# keys\r\n[default]\r\naws_access_key_id = a\r\naws_secret_access_key=b=\r\n\
                    \r\n[other] ; comment\r\nAWS_ACCESS_KEY_ID=c\r\naws_secret_access_key=d\r\n\
                    aws_session_token = \"e\" # comment\r\n";
        let read = |profile| {
            Credentials::from_text(text, profile).map(|it| (it.key_id, it.secret, it.session_token))
        };
        assert_eq!(read("default"), Some(("a".into(), "b=".into(), None)));
        assert_eq!(read("other"), Some(("c".into(), "d".into(), Some("e".into()))));
        assert_eq!(read("third"), None);
    }
}
