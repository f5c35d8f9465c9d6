//! The options that say how a bucket is reached.

use std::path::PathBuf;

use quorate_copy::{S3Credentials, S3Options, Store};

use crate::failure::Failure;
use crate::output::Output;

const HEADING: &str = "S3 options";
/// Where the agent of ECS serves the keys of a task.
const TASK_AGENT: &str = "http://169.254.170.2";

/// Options for locations of the form `s3://BUCKET/PREFIX`.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct S3Arguments {
    /// URL of an S3-compatible server; default: AWS_ENDPOINT_URL, or Amazon S3
    #[arg(help_heading = HEADING, long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket; default: AWS_REGION, or us-east-1
    #[arg(help_heading = HEADING, long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Without AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, get keys from the instance metadata
    /// service
    #[arg(help_heading = HEADING, long, group = "s3_keys")]
    s3_instance_role: bool,
    /// Take the keys from this profile in ~/.aws/credentials or ~/.aws/config
    #[arg(help_heading = HEADING, long, value_name = "NAME", group = "s3_keys")]
    s3_profile: Option<String>,
    /// Assume the role AWS_ROLE_ARN with the token in AWS_WEB_IDENTITY_TOKEN_FILE
    #[arg(help_heading = HEADING, long, group = "s3_keys")]
    s3_web_identity: bool,
    /// Get the keys of the ECS task's role, or of the EKS pod identity
    #[arg(help_heading = HEADING, long, group = "s3_keys")]
    s3_container_role: bool,
}

impl S3Arguments {
    pub(crate) fn store(&self, location: &str) -> Result<Store, Failure> {
        let mut options = S3Options {
            endpoint: first_of(
                self.s3_endpoint.as_ref(),
                &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            ),
            region: first_of(
                self.s3_region.as_ref(),
                &["AWS_REGION", "AWS_DEFAULT_REGION"],
            ),
            keys: variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY")),
            session_token: variable("AWS_SESSION_TOKEN"),
            instance_role: self.s3_instance_role,
            metadata_endpoint: variable("AWS_EC2_METADATA_SERVICE_ENDPOINT")
                .map(|url| url.trim_end_matches('/').to_owned()),
            ..S3Options::default()
        };
        if location.starts_with("s3://") {
            options.credentials = self.credentials(variable)?;
        }
        let store = Store::at(location, &options).map_err(|error| usage(&error))?;
        Ok(self.repeat_in(store))
    }

    /// Lets the commands that messages suggest reach the same server with the same keys.
    fn repeat_in(&self, mut store: Store) -> Store {
        for (name, value) in [
            ("--s3-endpoint", &self.s3_endpoint),
            ("--s3-region", &self.s3_region),
            ("--s3-profile", &self.s3_profile),
        ] {
            if value.is_some() && store.local_path().is_none() {
                store = store.with_option(name, value.as_deref());
            }
        }
        for (name, is_given) in [
            ("--s3-instance-role", self.s3_instance_role),
            ("--s3-web-identity", self.s3_web_identity),
            ("--s3-container-role", self.s3_container_role),
        ] {
            if is_given {
                store = store.with_option(name, None);
            }
        }
        store
    }

    /// The source of keys that an option asks for. No variable selects one by itself.
    fn credentials(
        &self,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Option<S3Credentials>, Failure> {
        let unset = |option: &str, name: &str| {
            Failure::usage(format!("{option} needs the variable {name}"))
                .with_help("give the task or the pod a role, or choose another source of keys")
        };
        if let Some(name) = &self.s3_profile {
            let file = |setting: &str, default: &str| {
                let in_home = || variable("HOME").map(|home| PathBuf::from(home).join(default));
                variable(setting)
                    .map(PathBuf::from)
                    .or_else(in_home)
                    .unwrap_or_default()
            };
            return Ok(Some(S3Credentials::Profile {
                name: name.clone(),
                credentials_file: file("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
                config_file: file("AWS_CONFIG_FILE", ".aws/config"),
            }));
        }
        if self.s3_web_identity {
            let required = |name| variable(name).ok_or_else(|| unset("--s3-web-identity", name));
            return Ok(Some(S3Credentials::WebIdentity {
                role: required("AWS_ROLE_ARN")?,
                token_file: required("AWS_WEB_IDENTITY_TOKEN_FILE")?,
                session: variable("AWS_ROLE_SESSION_NAME"),
                endpoint: variable("AWS_ENDPOINT_URL_STS"),
            }));
        }
        if !self.s3_container_role {
            return Ok(None);
        }
        let token_file = variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        if token_file.is_none() && variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").is_some() {
            return Err(Failure::usage("AWS_CONTAINER_AUTHORIZATION_TOKEN is not supported")
                .with_help("write the token to a file, and name it in AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
        }
        let of_task = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{TASK_AGENT}/{}", path.trim_start_matches('/')));
        let url = of_task.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
        let names = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI or AWS_CONTAINER_CREDENTIALS_FULL_URI";
        let url = url.ok_or_else(|| unset("--s3-container-role", names))?;
        Ok(Some(S3Credentials::Container { url, token_file }))
    }
}

/// Prints the whole path, so that a relative one or an empty mount point is noticed.
pub(crate) fn note_new_backup(store: &Store, output: &Output) {
    let path = store.local_path().map(|path| path.display().to_string());
    let place = path.as_deref().unwrap_or_else(|| store.location());
    output.note(format_args!("beginning a new backup in {place}"));
}

/// An error in the options, with the exit status of one.
pub(super) fn usage(error: &quorate_copy::Error) -> Failure {
    let help = error.help().unwrap_or("quorate backup --help");
    Failure::usage(error.to_string()).with_help(help)
}

fn first_of(flag: Option<&String>, variables: &[&str]) -> Option<String> {
    flag.cloned()
        .or_else(|| variables.iter().find_map(|name| variable(name)))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_role_is_used_only_with_its_option() {
        let mut arguments = S3Arguments::default();
        let of_task = |name: &str| name.ends_with("RELATIVE_URI").then(|| "/v2/id".to_owned());
        assert!(arguments.credentials(of_task).unwrap().is_none());
        arguments.s3_container_role = true;
        assert!(matches!(
            arguments.credentials(of_task).unwrap(),
            Some(S3Credentials::Container { url, token_file: None }) if url == format!("{TASK_AGENT}/v2/id")
        ));
        assert!(arguments.credentials(|_| None).is_err());
    }
}
