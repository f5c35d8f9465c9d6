//! Runs the program in `xtask/api`, which compares the public API with the last release.

use crate::task;
use crate::task::Result;

const DOC: &str =
    "doc --workspace --features rivals,quorate-json/schema --no-deps --locked --quiet";

/// Tests the comparison, and fails if rustdoc warns or a line of the released listings does not
/// hold.
pub(crate) fn check() -> Result {
    task::run(&mut task::python(
        "-B -m unittest discover --quiet xtask/api",
    ))?;
    listings("check")
}

/// Adds the present API to the released listings, except for new hidden items.
pub(crate) fn renew() -> Result {
    listings("renew")
}

fn listings(action: &str) -> Result {
    task::run(
        task::command("cargo", DOC)
            .env("RUSTDOC", task::root().join("xtask/api/rustdoc"))
            // The second flag keeps Cargo from taking the HTML of an earlier `cargo doc` for this
            // output.
            .env("RUSTDOCFLAGS", "-D warnings --cfg json"),
    )?;
    task::run(
        task::python("-B xtask/api/listings.py")
            .arg(action)
            .arg(task::root())
            .arg(task::target_dir().join("doc")),
    )
}
