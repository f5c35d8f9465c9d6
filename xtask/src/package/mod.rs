//! `cargo xtask package`: builds a package, for this machine or for another.

mod build;
mod target;

use std::path::{Path, PathBuf};
use std::{env, fs};

use self::build::{Build, COMMAND, GUIDED, LIBRARY, Programs};
use self::target::{System, Target};
use crate::task;
use crate::task::{Result, Task};

type Action = fn(&Request) -> Result;

pub(crate) const PACKAGES: &[Task<Action>] = &[
    Task {
        name: "binary",
        about: "an archive with `quorate` and its licences; static for musl",
        action: binary,
    },
    Task {
        name: "deb",
        about: "Debian packages of the broker and the C library",
        action: deb,
    },
    Task {
        name: "image",
        about: "a container image, as an OCI archive; needs buildah",
        action: image,
    },
    Task {
        name: "wheel",
        about: "the Python wheel, with the library and the command",
        action: wheel,
    },
    Task {
        name: "sdist",
        about: "the source package for pip",
        action: sdist,
    },
    Task {
        name: "pgo",
        about: "`quorate` with profile-guided optimisation; needs llvm-tools",
        action: |request| without_options("packaging/build-pgo", request),
    },
];

/// The arguments after the name of the package.
#[derive(Debug, PartialEq)]
pub(crate) struct Request {
    out: PathBuf,
    target: Option<Target>,
    profile: &'static str,
}

const DEFAULT_PROFILE: &str = "dist";
const PROFILES: [&str; 4] = ["dev", "release", DEFAULT_PROFILE, GUIDED];

impl Request {
    fn parse(mut arguments: &[&str]) -> Result<Self> {
        let (mut out, mut target, mut profile) = (None, None, DEFAULT_PROFILE);
        loop {
            arguments = match arguments {
                [] => break,
                ["--target", triple, rest @ ..] => {
                    target = Some(Target::parse(triple)?);
                    rest
                }
                ["--profile", name, rest @ ..] => {
                    let known = PROFILES.into_iter().find(|x| x == name);
                    profile = known.ok_or("--profile must be dev, release, dist or pgo")?;
                    rest
                }
                [directory, rest @ ..] if out.is_none() && !directory.starts_with('-') => {
                    out = Some(std::path::absolute(directory)?);
                    rest
                }
                [other, ..] => {
                    let expected = "[DIR] [--target TRIPLE] [--profile NAME]";
                    return Err(format!("cannot use `{other}`; expected {expected}").into());
                }
            };
        }

        if profile == GUIDED {
            target = Some(Target::for_training(target, Target::host()?)?);
        }
        Ok(Self {
            out: out.unwrap_or_else(|| task::target_dir().join("packages")),
            target,
            profile,
        })
    }

    fn refuse_options(&self) -> Result {
        if self.target.is_some() || self.profile != DEFAULT_PROFILE {
            return Err(
                "only binary, deb and wheel take --target and --profile; image takes --profile pgo"
                    .into(),
            );
        }
        Ok(())
    }

    /// Copies a finished package to the output directory, and prints its path.
    fn deliver(&self, package: &Path) -> Result {
        fs::create_dir_all(&self.out)?;
        let delivered = self.out.join(package.file_name().unwrap_or_default());
        fs::copy(package, &delivered)?;
        println!("{}", delivered.display());
        Ok(())
    }
}

pub(crate) fn run(name: &str, arguments: &[&str]) -> Result {
    let request = Request::parse(arguments)?;
    for package in task::select(PACKAGES.iter(), &[name])? {
        (package.action)(&request)?;
    }
    Ok(())
}

fn script(path: &str, arguments: &str) -> std::process::Command {
    task::command(task::root().join(path), arguments)
}

fn without_options(path: &str, request: &Request) -> Result {
    request.refuse_options()?;
    task::run(script(path, "").arg(&request.out))
}

fn image(request: &Request) -> Result {
    if request.profile != GUIDED {
        return without_options("packaging/build-image", request);
    }

    let flags = env::var("RUSTFLAGS").unwrap_or_default();
    let command = build::guided_command(|script| {
        script.env("RUSTFLAGS", format!("{flags} -Ctarget-feature=+crt-static"));
    })?;
    task::run(script("packaging/build-image", "").args([&request.out, &command]))
}

fn binary(request: &Request) -> Result {
    let target = request.target.map_or_else(Target::host, Ok)?;
    let build = Build::prepare(Some(target), request.profile)?;
    // With the library, so that the wheel of this target needs no further build.
    let command = build.programs()?.command;
    if target.system == System::Musl {
        let headers = task::output(task::command("readelf", "--program-headers").arg(&command))?;
        if headers.contains("INTERP") {
            return Err(format!("{} is not linked statically", command.display()).into());
        }
    }
    let work = task::empty_directory(&format!("binary-{target}"))?;
    let name = format!("quorate-{}-{target}", env!("CARGO_PKG_VERSION"));
    let content = work.join(&name);
    fs::create_dir(&content)?;
    fs::copy(command, content.join("quorate"))?;
    fs::copy(task::root().join("LICENSE"), content.join("LICENSE"))?;
    let notices = build.notices(&[COMMAND])?;
    fs::write(content.join("THIRD-PARTY-NOTICES"), notices)?;
    // Otherwise root would unpack the files with the user id of the builder.
    let owner = if cfg!(target_os = "macos") {
        "--uid 0 --gid 0 --no-mac-metadata --no-xattrs"
    } else {
        "--owner 0 --group 0"
    };
    let archive = work.join(format!("{name}.tar.gz"));
    let mut tar = task::command("tar", &format!("-c -z {owner} --numeric-owner -f"));
    task::run(tar.arg(&archive).arg(name).current_dir(work))?;
    request.deliver(&archive)
}

fn deb(request: &Request) -> Result {
    if let Some(target) = request.target.filter(|x| x.system != System::Glibc) {
        return Err(
            format!("Debian does not run on {target}; use a target with -linux-gnu").into(),
        );
    }
    let build = Build::prepare(request.target, request.profile)?;
    let command = build.programs()?.command;
    // Built with the command, the library has features and symbols that C programs do not need.
    let libraries = build.compile(&[LIBRARY])?;
    let multiarch = match request.target {
        Some(target) => format!("{}-linux-gnu", target.machine),
        None => task::output(&mut task::command("cc", "-dumpmachine"))?,
    };
    let tree = task::empty_directory(&format!("deb-{}", multiarch.trim()))?;
    let prefix = format!("--prefix /usr --libdir /usr/lib/{multiarch} --from");
    let mut install = script("ffi/install.sh", &prefix);
    task::run(install.arg(&libraries).arg("--destdir").arg(&tree))?;
    let mut pack = script("packaging/build-deb", "");
    pack.args([&request.out, &command, &tree]);
    task::run(pack.envs(build.zig()?.map(|zig| ("QUORATE_ZIG_DIR", zig))))
}

fn wheel(request: &Request) -> Result {
    let mut pack = script("python/build.sh", "--out");
    let Some(target) = request.target else {
        return task::run(pack.arg(&request.out).args(["--profile", request.profile]));
    };
    let build = Build::prepare(Some(target), request.profile)?;
    let Programs { libraries, command } = build.programs()?;
    let work = task::empty_directory(&format!("wheel-{target}"))?;
    let notices = work.join("notices");
    fs::write(&notices, build.notices(&[LIBRARY, COMMAND])?)?;
    pack.arg(&work).arg("--notices").arg(notices);
    pack.arg("--library").arg(libraries.join(target.library()));
    pack.arg("--command").arg(command);
    let wheel = PathBuf::from(task::output(&mut pack)?.trim_end());
    build.audit(&wheel)?;
    request.deliver(&wheel)
}

fn sdist(request: &Request) -> Result {
    request.refuse_options()?;
    let python = build::tools("package-sdist", "hatchling>=1.27,<2")?.join("python");
    let mut hatchling = task::command(python, "-m hatchling build --target sdist --directory");
    hatchling.current_dir(task::root().join("python"));
    task::run(hatchling.arg(&request.out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_stand_before_or_after_the_directory() {
        let triple = "aarch64-unknown-linux-musl";
        let expected = Request {
            out: "/out".into(),
            target: Some(Target::parse(triple).unwrap()),
            profile: "dev",
        };
        let request = Request::parse(&["--profile", "dev", "/out", "--target", triple]);
        assert_eq!(request.unwrap(), expected);
        assert_eq!(Request::parse(&[]).unwrap().profile, "dist");
    }

    #[test]
    fn wrong_arguments_are_refused_before_a_build() {
        for (name, arguments, reason) in [
            ("wheel", "a b", "cannot use `b`"),
            ("wheel", "--target", "cannot use `--target`"),
            ("wheel", "--profile fast", "dev, release, dist or pgo"),
            (
                "binary",
                "--profile pgo --target aarch64-apple-darwin",
                "--profile dist",
            ),
            ("wheel", "--target x86_64-pc-windows-msvc", "aarch64-apple"),
            ("deb", "--target x86_64-unknown-linux-musl", "-linux-gnu"),
            ("image", "--profile dev", "only binary, deb and wheel"),
        ] {
            let arguments: Vec<_> = arguments.split(' ').collect();
            let error = run(name, &arguments).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
