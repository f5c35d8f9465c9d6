//! A profile in the files of the AWS command line, which `object_store` does not read.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

use object_store::aws::AwsCredential;

/// The files are read for each request, so a larger one is refused.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// With one of these settings, the profile's keys are not the ones that sign requests.
const INDIRECT: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

/// The settings of one profile.
pub(super) struct Profile {
    name: String,
    settings: BTreeMap<String, String>,
}

impl Profile {
    /// Reads the profile from both files. The settings of `credentials` take precedence.
    pub(super) fn read(name: &str, credentials: &Path, config: &Path) -> Result<Self, String> {
        let configured = read(config)?;
        let mut settings = section(&configured, name);
        settings.append(&mut section(&read(credentials)?, name));
        if settings.is_empty() {
            let (credentials, config) = (credentials.display(), config.display());
            return Err(format!(
                "there is no profile {name} in {credentials} or {config}"
            ));
        }
        if let Some(services) = settings.get("services") {
            settings.append(&mut section(&configured, &format!("services {services}")));
        }
        let name = name.to_owned();
        Ok(Self { name, settings })
    }

    pub(super) fn get(&self, setting: &str) -> Option<String> {
        self.settings.get(setting).cloned()
    }

    /// The endpoint for S3, or else that for all services.
    pub(super) fn endpoint(&self) -> Option<String> {
        self.get("s3.endpoint_url")
            .or_else(|| self.get("endpoint_url"))
    }

    pub(super) fn keys(&self) -> Result<AwsCredential, String> {
        let name = &self.name;
        if let Some(setting) = INDIRECT.iter().find(|setting| self.get(setting).is_some()) {
            return Err(format!(
                "the profile {name} has {setting}, which is not supported"
            ));
        }
        let required = |setting: &str| {
            self.get(setting)
                .ok_or_else(|| format!("the profile {name} has no {setting}"))
        };
        Ok(AwsCredential {
            key_id: required("aws_access_key_id")?,
            secret_key: required("aws_secret_access_key")?,
            token: self.get("aws_session_token"),
        })
    }
}

/// The text of a file; empty if it does not exist.
fn read(path: &Path) -> Result<String, String> {
    let mut text = String::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(text),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
        Ok(length) if length as u64 > FILE_BYTES_MAX => {
            Err(format!("{} is larger than 1 MiB", path.display()))
        }
        Ok(_) => Ok(text),
    }
}

/// The settings below `[NAME]` or `[profile NAME]`. A nested one is named `OUTER.INNER`.
fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let (mut inside, mut parent) = (false, None::<(usize, String)>);
    for line in text.trim_start_matches('\u{feff}').lines() {
        let indent = line.len() - line.trim_start().len();
        let line = line.trim();
        if let Some((header, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let header = header.trim();
            let header = header.strip_prefix("profile ").unwrap_or(header);
            inside = header.trim().trim_matches('"') == name;
            parent = None;
        } else if let Some((setting, value)) = line.split_once('=')
            && inside
            && !line.starts_with(['#', ';'])
        {
            // No setting that is used has a space, so what follows one is a comment.
            let value = value.split_whitespace().next();
            let mut setting = setting.trim().to_ascii_lowercase();
            match &parent {
                Some((outer, name)) if indent > *outer => setting = format!("{name}.{setting}"),
                _ => parent = value.is_none().then(|| (indent, setting.clone())),
            }
            settings.extend(value.map(|value| (setting, value.trim_matches('"').to_owned())));
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_is_read_from_both_files() {
        let directory = tempfile::tempdir().unwrap();
        let [credentials, config] =
            ["credentials", "config"].map(|name| directory.path().join(name));
        let keys = "\u{feff}[backup]\r\nAWS_ACCESS_KEY_ID=id\r\n  aws_secret_access_key = se/cr+et= # new\r\n\
                    # aws_session_token = old\r\n[other]\r\naws_session_token = other\r\n";
        std::fs::write(&credentials, keys).unwrap();
        let read = |name| Profile::read(name, &credentials, &config);
        let keys = read("backup").unwrap().keys().unwrap();
        assert_eq!(
            (&*keys.key_id, &*keys.secret_key, keys.token),
            ("id", "se/cr+et=", None)
        );

        let settings = "[profile backup]\nregion = eu-west-1\ns3 =\n  region = nested\nrole_arn = arn\nendpoint_url = all\nservices = own\n\
             [services own]\nsts =\n  endpoint_url = other\ns3 =\n  endpoint_url = minio\n";
        std::fs::write(&config, settings).unwrap();
        let profile = read("backup").unwrap();
        assert_eq!(profile.get("region").unwrap(), "eu-west-1");
        assert_eq!(profile.endpoint().unwrap(), "minio");
        assert!(profile.keys().unwrap_err().contains("role_arn"));
        assert!(
            read("other")
                .unwrap()
                .keys()
                .unwrap_err()
                .contains("no aws_access_key_id")
        );
        assert!(read("absent").err().unwrap().contains("no profile absent"));

        File::create(&config)
            .unwrap()
            .set_len(FILE_BYTES_MAX + 1)
            .unwrap();
        assert!(read("backup").err().unwrap().contains("larger"));
    }
}
