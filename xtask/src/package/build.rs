//! Compiles the library and the command for a package.
//!
//! For a Linux target, Zig compiles the C code and links. It brings the C libraries of all targets,
//! so the result does not depend on the glibc of this machine.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::target::{GLIBC_MINOR, System, Target};
use crate::task;
use crate::task::Result;

pub(super) const LIBRARY: &str = "quorate-ffi";
pub(super) const COMMAND: &str = "quorate-cli";
/// The profile of `packaging/build-pgo`.
pub(super) const GUIDED: &str = "pgo";

/// What goes into a package.
pub(super) struct Programs {
    /// The directory with the shared and the static library.
    pub(super) libraries: PathBuf,
    pub(super) command: PathBuf,
}

pub(super) struct Build {
    /// Without one, the build is for this machine, with its own compiler and C library.
    target: Option<Target>,
    profile: &'static str,
    /// The directory with Zig's programs and auditwheel, for a Linux target.
    linux_tools: Option<PathBuf>,
}

/// Lets pip install programs below the target directory, and returns their directory.
pub(super) fn tools(name: &str, requirements: &str) -> Result<PathBuf> {
    let environment = task::target_dir().join(name);
    let python = environment.join("bin/python");
    if !python.exists() {
        task::run(task::python("-m venv --without-pip").arg(&environment))?;
    }
    task::run(
        task::python("-m pip --python")
            .arg(python)
            .args(["install", "--quiet", "--disable-pip-version-check"])
            .args(requirements.split(' '))
            .env_remove("PYTHONPATH"),
    )?;
    Ok(environment.join("bin"))
}

fn run_cargo(cargo: &mut Command) -> Result {
    // Settings of the user must not send the results elsewhere.
    cargo.env("CARGO_TARGET_DIR", task::target_dir());
    task::run(cargo.env_remove("CARGO_BUILD_TARGET"))
}

/// Runs `packaging/build-pgo` with what `customize` adds to it, and returns the built command.
pub(super) fn guided_command(customize: impl FnOnce(&mut Command)) -> Result<PathBuf> {
    let directory = task::empty_directory("pgo")?;
    let mut script = task::command(task::root().join("packaging/build-pgo"), "");
    customize(script.arg(&directory));

    run_cargo(&mut script)?;
    Ok(directory.join("quorate"))
}

impl Build {
    pub(super) fn prepare(target: Option<Target>, profile: &'static str) -> Result<Self> {
        let linux_tools = match target.map(|target| target.system) {
            Some(System::MacOs) if !cfg!(target_os = "macos") => {
                return Err(
                    "a package for macOS needs Apple's libraries; build it on a Mac".into(),
                );
            }
            Some(System::Glibc | System::Musl) => Some(tools(
                "package-tools",
                "-r packaging/requirements-cross.txt",
            )?),
            Some(System::MacOs) | None => None,
        };
        Ok(Self {
            target,
            profile,
            linux_tools,
        })
    }

    /// Compiles the library and the command.
    pub(super) fn programs(&self) -> Result<Programs> {
        let (Some(target), GUIDED) = (self.target, self.profile) else {
            let libraries = self.compile(&[LIBRARY, COMMAND])?;
            let command = libraries.join("quorate");
            return Ok(Programs { libraries, command });
        };

        let cargo = self.cross(target)?;
        let variables = cargo.get_envs();
        let command = guided_command(|script| {
            script.arg(cargo.get_program()).args(cargo.get_args());
            // `zigbuild` turns this off, which changes the symbols by which the profile is read.
            script.args(["--config", "target-applies-to-host=true"]);
            script.envs(variables.filter_map(|(name, value)| Some((name, value?))));
        })?;
        task::run(task::command("strip", "").arg(&command))?;

        let libraries = self.compile(&[LIBRARY])?;
        Ok(Programs { libraries, command })
    }

    /// Returns the directory of the results.
    pub(super) fn compile(&self, packages: &[&str]) -> Result<PathBuf> {
        // The training runs no program of the C library, so all its code would count as cold.
        let profile = match self.profile {
            GUIDED => "dist",
            profile => profile,
        };
        let mut directory = task::target_dir();
        let mut cargo = task::command("cargo", "build");
        if let Some(target) = self.target {
            directory.push(target.to_string());
            cargo = self.cross(target)?;
            // This machine may have no `strip` for the target.
            for package in [LIBRARY, COMMAND] {
                let strip = format!("profile.{profile}.package.{package}.strip=true");
                cargo.args(["--config", &strip]);
            }
        }
        cargo.args(["--locked", "--profile", profile]);
        cargo.args(packages.iter().flat_map(|package| ["-p", package]));
        run_cargo(&mut cargo)?;
        Ok(directory.join(if profile == "dev" { "debug" } else { profile }))
    }

    fn cross(&self, target: Target) -> Result<Command> {
        let mut cargo = task::command(task::root().join(".ci/cross"), "");
        let Some(tools) = &self.linux_tools else {
            cargo.args([&target.to_string(), "build"]);
            return Ok(cargo);
        };
        if target.system == System::Musl {
            // With `crt-static`, Rust makes no shared library. Without it, Zig still links a
            // program statically, so one build gives both.
            let flags = env::var("RUSTFLAGS").unwrap_or_default();
            cargo.env("RUSTFLAGS", format!("{flags} -Ctarget-feature=-crt-static"));
            cargo.arg(target.to_string());
        } else {
            cargo.arg(format!("{target}.2.{GLIBC_MINOR}"));
        }
        let path = env::var_os("PATH").unwrap_or_default();
        let path = std::iter::once(tools.clone()).chain(env::split_paths(&path));
        cargo.arg("zigbuild").env("PATH", env::join_paths(path)?);
        cargo.env("CARGO_ZIGBUILD_PYTHON_PATH", tools.join("python"));
        Ok(cargo)
    }

    /// The directory of Zig, if it links.
    pub(super) fn zig(&self) -> Result<Option<String>> {
        let Some(tools) = &self.linux_tools else {
            return Ok(None);
        };
        let mut python = task::command(tools.join("python"), "-c");
        python.arg("import ziglang; print(ziglang.__path__[0], end='')");
        task::output(&mut python).map(Some)
    }

    /// The licence notices of these packages, of which the command is one.
    pub(super) fn notices(&self, packages: &[&str]) -> Result<String> {
        let mut script = task::python("packaging/notices.py");
        script.args(packages);
        script.args(self.zig()?.map(|zig| format!("--zig={zig}")));
        if let Some(target) = self.target {
            script.arg(format!("--target={target}"));
            script.args((target.system == System::Musl).then_some("--static"));
        }
        task::output(&mut script)
    }

    /// Checks that a Linux wheel fits the target, by its name and by what auditwheel finds in it.
    pub(super) fn audit(&self, wheel: &Path) -> Result {
        let (Some(target), Some(tools)) = (self.target, &self.linux_tools) else {
            return Ok(());
        };
        let name = wheel.file_stem().unwrap_or_default().to_string_lossy();
        let named = name.rsplit('-').next().unwrap_or_default();
        if !target.fits(named) {
            return Err(format!("{name} does not fit {target}").into());
        }
        // On a machine with glibc, auditwheel takes musl's `libc.so` for glibc's and fails. The tag
        // is given only to files that need no other library, and musl's symbols have no versions.
        if target.system == System::Musl {
            return Ok(());
        }
        let mut auditwheel = task::command(tools.join("auditwheel"), "show --json");
        let report = task::output(auditwheel.arg(wheel))?;
        let mut strings = report.split('"').skip_while(|text| *text != "overall_tag");
        let found = strings.nth(2).unwrap_or_default();
        if !target.fits(found) {
            return Err(format!("{name} does not fit {target}; auditwheel says:\n{report}").into());
        }
        println!("auditwheel: {name} is consistent with {found}");
        Ok(())
    }
}
