//! A profile in a file with the format of `~/.aws/credentials`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;

use crate::settings::read_small_file;
use kvstore::escape::visible;

/// Settings with which other programs obtain credentials.
const UNSUPPORTED: [&str; 4] = ["role_arn", "credential_process", "sso_session", "sso_start_url"];

#[derive(Clone)]
pub(super) struct Profile {
    credential: Arc<AwsCredential>,
    pub(super) region: Option<String>,
}

/// Reads the file for each request, so that keys can be rotated.
pub(super) struct ProfileFile {
    path: PathBuf,
    name: String,
    pub(super) first: Profile,
    /// A pipe can be read only once.
    is_regular_file: bool,
}

impl Profile {
    /// Lines before the first profile count too. The error completes a sentence about the file.
    fn parse(text: &str, name: &str) -> Result<Profile, String> {
        let (mut profiles, mut settings, mut is_selected) = (Vec::new(), Vec::new(), true);
        let (mut header, mut malformed) = (None, None);
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if let Some(found) = line.strip_prefix('[').and_then(|it| it.split(']').next()) {
                let found = found.trim().trim_start_matches("profile ");
                is_selected = found == name;
                header = header.or(is_selected.then_some(number));
                profiles.push(found);
            } else if is_selected && !line.is_empty() && !line.starts_with(['#', ';']) {
                malformed = malformed.or((!line.contains('=')).then_some(number));
                settings.extend(line.split_once('='));
            }
        }
        let get = |name: &str| {
            let found = settings.iter().rfind(|(key, _)| key.trim().eq_ignore_ascii_case(name));
            // No value contains a space or a quote, so a further word is a comment.
            let word = found?.1.split_whitespace().next()?.trim_matches(['"', '\'']);
            (!word.is_empty()).then(|| word.to_owned())
        };
        let missing = match (get("aws_access_key_id"), get("aws_secret_access_key")) {
            (Some(key_id), Some(secret_key)) => {
                let token = get("aws_session_token");
                let credential = Arc::new(AwsCredential { key_id, secret_key, token });
                return Ok(Profile { credential, region: get("region") });
            }
            (None, _) => "aws_access_key_id",
            (_, None) => "aws_secret_access_key",
        };
        let name = visible(name.as_bytes());
        let Some(header) = header.or((!settings.is_empty()).then_some(1)) else {
            let others = Vec::from_iter(profiles.iter().take(10).map(|it| visible(it.as_bytes())));
            return Err(match others.is_empty() {
                true => format!("has no profile; it needs [{name}], followed by {missing} = ID"),
                false => format!(
                    "has no profile [{name}]; set AWS_PROFILE to one of these: {}",
                    others.join(", ")
                ),
            });
        };
        let cause = match (UNSUPPORTED.iter().find(|it| get(it).is_some()), malformed) {
            (Some(setting), _) => format!("; kvctl does not support {setting}"),
            (None, Some(number)) => format!("; line {number} is not of the form NAME = VALUE"),
            (None, None) => String::new(),
        };
        Err(format!("lacks {missing} in the profile [{name}] at line {header}{cause}"))
    }

    fn read(path: &Path, name: &str) -> Result<Profile, String> {
        let text = read_small_file(path)?;
        Profile::parse(&text, name).map_err(|problem| format!("{} {problem}", path.display()))
    }
}

impl ProfileFile {
    pub(super) fn open(path: PathBuf, name: String) -> Result<ProfileFile, String> {
        let first = Profile::read(&path, &name)?;
        Ok(ProfileFile { is_regular_file: path.is_file(), path, name, first })
    }
}

#[async_trait]
impl CredentialProvider for ProfileFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        if !self.is_regular_file {
            return Ok(Arc::clone(&self.first.credential));
        }
        let profile = Profile::read(&self.path, &self.name);
        let failed =
            |text: String| object_store::Error::Generic { store: "S3", source: text.into() };
        Ok(profile.map_err(failed)?.credential)
    }
}

impl fmt::Debug for ProfileFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ProfileFile").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Profile;

    const TEXT: &str = "# keys\n[default]\naws_access_key_id = a\naws_secret_access_key=b=\n\n\
                        [other] ; comment\nAWS_ACCESS_KEY_ID=c\naws_secret_access_key=d\n\
                        aws_session_token = \"e\" # comment\nregion = eu-west-1\n\
                        [typo]\naws_access_key_id = a\naws_secret_access_key: secret\n\
                        [profile role]\nrole_arn = arn\n";

    #[test]
    fn a_profile_is_read_from_a_credentials_file() {
        let read = |name| {
            let Profile { credential: it, region } = Profile::parse(TEXT, name).unwrap();
            format!("{} {} {:?} {region:?}", it.key_id, it.secret_key, it.token)
        };
        assert_eq!(read("default"), "a b= None None");
        assert_eq!(read("other"), r#"c d Some("e") Some("eu-west-1")"#);
    }

    #[test]
    fn an_error_names_the_line_and_the_cause() {
        for (text, name, expected) in [
            (TEXT, "third", "no profile [third]; set AWS_PROFILE to one of these: default, other,"),
            (
                TEXT,
                "typo",
                "lacks aws_secret_access_key in the profile [typo] at line 11; line 13 ",
            ),
            (TEXT, "role", "at line 14; kvctl does not support role_arn"),
            ("", "default", "has no profile;"),
        ] {
            let error = Profile::parse(text, name).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }

    proptest! {
        #[test]
        fn errors_have_no_value(text in "(\\[|\\]|default|\n|x ?= ?HIDDEN\n|\n#HIDDEN\n){0,9}") {
            let text = text.replace('[', "\n[").replace(']', "]\n").replace('x', "\nx");
            prop_assert!(!Profile::parse(&text, "default").err().unwrap().contains("HIDDEN"));
        }
    }
}
