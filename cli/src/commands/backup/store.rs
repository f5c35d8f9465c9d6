//! The options that say how a bucket is reached.

use quorate_copy::{S3Options, Store};

use crate::failure::Failure;

/// Options for locations of the form `s3://BUCKET/PREFIX`.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "S3 options")]
pub(super) struct S3Arguments {
    /// URL of an S3-compatible server; default: AWS_ENDPOINT_URL, or Amazon S3
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket; default: AWS_REGION, or us-east-1
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// Without AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, get keys from the instance metadata service
    #[arg(long)]
    s3_instance_role: bool,
}

impl S3Arguments {
    pub(super) fn store(&self, location: &str) -> Result<Store, Failure> {
        let mut options = S3Options::default();
        options.endpoint = first_of(
            self.s3_endpoint.as_ref(),
            &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
        );
        options.region = first_of(
            self.s3_region.as_ref(),
            &["AWS_REGION", "AWS_DEFAULT_REGION"],
        );
        options.keys = variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"));
        options.session_token = variable("AWS_SESSION_TOKEN");
        options.instance_role = self.s3_instance_role;
        Store::at(location, &options).map_err(|error| {
            let help = error.help().unwrap_or("quorate backup --help");
            Failure::usage(error.to_string()).with_help(help)
        })
    }
}

fn first_of(flag: Option<&String>, variables: &[&str]) -> Option<String> {
    flag.cloned()
        .or_else(|| variables.iter().find_map(|name| variable(name)))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
