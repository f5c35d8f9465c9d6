//! Serves the dashboard's files. Their path holds a hash of all files, so a browser may cache them
//! for ever, and a new gateway never runs with old files.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::MethodFilter;

use crate::problem::Problem;
use crate::routes::{Guard, Routes};

/// Allows only files of this gateway, and no inline scripts or styles.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                      img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const CACHE_FOR_EVER: &str = "public, max-age=31536000, immutable";
/// Placeholders in the page: the version in the files' path, and links that preload the modules.
const VERSION: &str = "{version}";
const MODULES: &str = "{modules}";
const INDEX: &str = include_str!("../../dashboard/index.html");

/// Scripts that are not modules.
const CLASSIC_SCRIPTS: [&str; 2] = ["theme.js", "vendor/uPlot.iife.min.js"];

macro_rules! files {
    ($($name:literal)+) => {
        [$(($name, include_bytes!(concat!("../../dashboard/", $name)).as_slice())),+]
    };
}

/// Name and content of each file, sorted by name.
const FILES: [(&str, &[u8]); 66] = files! {
    "api.js" "app.js" "attention.js" "balance.js" "brokers.js" "bytes.js" "change-job.js" "chart.js" "charts.js" "clients.js" "connections.js"
    "delete-group.js"
    "delete-topic.js" "dialog.js" "effects.js" "format.js" "freshness.js" "group.js" "groups.js" "header.js"
    "health.js" "history.js" "html.js" "icon.svg" "jobs.js" "json.js" "listing.js" "live.js"
    "login.js" "member.js" "messages.js" "new-topic.js" "overview.js" "pages.js" "partitions.js" "polled.js"
    "pause-group.js" "problem.js" "publish.js" "pulse.js" "quotas.js" "record.js" "redrive-group.js" "replicas.js"
    "reset-group.js" "route.js" "rows.js" "rules.js" "sorted-table.js" "search.js" "spark.js" "style.css" "tail.js" "theme-switch.js"
    "theme.js" "topic-link.js" "topic.js" "topics.js" "vendor/README.md" "vendor/htm.LICENSE" "vendor/htm.mjs"
    "vendor/preact.LICENSE" "vendor/preact.mjs" "vendor/uPlot.LICENSE" "vendor/uPlot.iife.min.js"
    "vendor/uPlot.min.css"
};

/// The HTML page, with the version filled in.
#[derive(Debug)]
struct DashboardPage {
    version: String,
    tag: String,
    text: String,
}

impl DashboardPage {
    fn new() -> Self {
        let mut hasher = DefaultHasher::new();
        (INDEX, FILES).hash(&mut hasher);
        let version = format!("{:016x}", hasher.finish());
        Self {
            tag: format!("\"{version}\""),
            text: INDEX
                .replace(MODULES, &modules())
                .replace(VERSION, &version),
            version,
        }
    }

    /// The HTML page. Browsers ask for it each time, and get 304 if it has not changed.
    fn response(&self, headers: &HeaderMap) -> Response {
        let asked = [
            (header::ETAG, self.tag.as_str()),
            (header::CACHE_CONTROL, "no-cache"),
        ];
        let known = headers.get(header::IF_NONE_MATCH);
        if known.is_some_and(|known| known.as_bytes() == self.tag.as_bytes()) {
            return (StatusCode::NOT_MODIFIED, asked).into_response();
        }
        let safe = [
            (header::CONTENT_TYPE, "text/html; charset=utf-8"),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "no-referrer"),
        ];
        (asked, safe, self.text.clone()).into_response()
    }

    fn file(&self, version: &str, name: &str) -> Result<Response, Problem> {
        let found = FILES.iter().find(|(known, _)| *known == name);
        let (_, content) = found
            .filter(|_| version == self.version)
            .ok_or_else(|| Problem::not_found(format!("the dashboard has no file {name}")))?;
        let headers = [
            (header::CONTENT_TYPE, content_type(name)),
            (header::CACHE_CONTROL, CACHE_FOR_EVER),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        ];
        Ok((headers, *content).into_response())
    }
}

pub(super) fn routes() -> Routes {
    let page = Arc::new(DashboardPage::new());
    let files = Arc::clone(&page);
    let index = async move |headers: HeaderMap| page.response(&headers);
    let file =
        async move |Path((version, name)): Path<(String, String)>| files.file(&version, &name);
    Routes::default()
        .undocumented(MethodFilter::GET, "/", Guard::Public, index)
        .undocumented(
            MethodFilter::GET,
            "/dashboard/{version}/{*name}",
            Guard::Public,
            file,
        )
}

/// Links that preload all modules; without them a browser finds each module only after loading the
/// one that imports it.
fn modules() -> String {
    let names = FILES.iter().map(|(name, _)| *name);
    let modules = names.filter(|name| name.ends_with(".mjs") || name.ends_with(".js"));
    let links = modules
        .filter(|name| !CLASSIC_SCRIPTS.contains(name))
        .map(|name| format!("<link rel=\"modulepreload\" href=\"/dashboard/{VERSION}/{name}\">\n"));
    links.collect()
}

fn content_type(name: &str) -> &'static str {
    match name.rsplit_once('.').map(|(_, end)| end) {
        Some("js" | "mjs") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    fn names(directory: &Path, prefix: &str, names: &mut BTreeSet<String>) {
        for entry in fs::read_dir(directory).unwrap() {
            let entry = entry.unwrap();
            let name = format!("{prefix}{}", entry.file_name().into_string().unwrap());
            if entry.file_type().unwrap().is_dir() {
                names_below(&entry.path(), &name, names);
            } else {
                names.insert(name);
            }
        }
    }

    fn names_below(directory: &Path, name: &str, all: &mut BTreeSet<String>) {
        names(directory, &format!("{name}/"), all);
    }

    #[test]
    fn every_dashboard_file_is_built_in() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard");
        let mut found = BTreeSet::new();
        names(&directory, "", &mut found);
        found.remove("index.html");
        let built_in: BTreeSet<_> = FILES.iter().map(|(name, _)| (*name).to_owned()).collect();
        assert_eq!(found, built_in);
    }

    #[test]
    fn page_is_not_sent_again_when_unchanged() {
        let page = DashboardPage::new();
        let mut headers = HeaderMap::new();
        assert_eq!(page.response(&headers).status(), StatusCode::OK);
        headers.insert(header::IF_NONE_MATCH, page.tag.parse().unwrap());
        assert_eq!(page.response(&headers).status(), StatusCode::NOT_MODIFIED);
    }

    #[test]
    fn file_is_served_under_current_version_only() {
        let page = DashboardPage::new();
        assert!(page.file(&page.version, "app.js").is_ok());
        assert!(page.file("0", "app.js").is_err());
        assert!(page.file(&page.version, "../Cargo.toml").is_err());
    }
}
