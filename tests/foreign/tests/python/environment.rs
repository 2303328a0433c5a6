//! The Python environment of the foreign clients, made once and then reused.

use std::env;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use rustix::fs::{FlockOperation, flock};

/// The value `required` makes a missing Python or registry a failure.
const REQUIRED: &str = "FOREIGN_CLIENTS";

const REQUIREMENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/requirements.txt");

/// The oldest Python for the pinned redis-py, and for `match` in client.py.
const OLDEST_PYTHON: &str = "import sys; sys.exit(sys.version_info < (3, 10))";

const LIBRARIES: &str = "import django_redis, pottery, redis_lock, redlock, walrus";

/// Appear in pip's output if the registry did not answer, or does not have the package at all. A missing
/// version or another hash than the pinned one reads differently, and is a failure.
const REGISTRY_MISSING: [&str; 2] = ["(from versions: none)", "ConnectionPool(host="];

/// The interpreter; `None` if the foreign clients are not available, with the reason printed.
///
/// # Panics
///
/// If the clients are required, or the environment cannot be made for any other reason.
pub(crate) fn python() -> Option<&'static Path> {
    static PYTHON: OnceLock<Option<PathBuf>> = OnceLock::new();
    let python = PYTHON.get_or_init(|| match (prepare(), is_required()) {
        (Ok(python), _) => Some(python),
        (Err(missing), true) => panic!("the foreign clients are required, but {missing}"),
        (Err(missing), false) => {
            say(&format!(
                "SKIPPED: no contention with foreign clients, for {missing}"
            ));
            None
        }
    });
    python.as_deref()
}

/// Bypasses the printing macros, whose output is shown only for failed tests.
pub(crate) fn say(text: &str) {
    writeln!(io::stderr(), "{text}").unwrap();
}

fn is_required() -> bool {
    match env::var(REQUIRED).as_deref() {
        Ok("required") => true,
        Ok("") | Err(env::VarError::NotPresent) => false,
        other => panic!("{REQUIRED} is `required` or not set, not {other:?}"),
    }
}

/// Prepares the environment. The error says what is missing.
fn prepare() -> Result<PathBuf, String> {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let directory = target.join("foreign-clients");
    let python = directory.join("bin/python");
    let installed = directory.join("requirements.txt");
    let required = fs::read_to_string(REQUIREMENTS).unwrap();

    // The lock makes test processes that start at once wait for the first. The lock ends with the file's
    // handle.
    let turn = File::create(target.join("foreign-clients.lock")).unwrap();
    flock(&turn, FlockOperation::LockExclusive).unwrap();
    let is_complete = fs::read_to_string(&installed).is_ok_and(|installed| installed == required);
    // A complete environment may still not run, because it refers to the Python that made it.
    if is_complete && run(Command::new(&python).args(["-c", LIBRARIES])).is_ok() {
        return Ok(python);
    }
    make(&directory, &python)?;
    fs::write(installed, required).unwrap();
    Ok(python)
}

fn make(directory: &Path, python: &Path) -> Result<(), String> {
    if run(Command::new("python3").args(["-c", OLDEST_PYTHON])).is_err() {
        return Err("there is no python3 of 3.10 or newer".to_owned());
    }
    // Replaces an environment that is incomplete or belongs to another Python.
    let mut venv = Command::new("python3");
    venv.args(["-m", "venv", "--clear"]).arg(directory);
    // Some distributions have `venv` in a package of its own.
    run(&mut venv).map_err(|said| format!("`python3 -m venv` does not work here: {said}"))?;

    let install = "-m pip install --quiet --no-input --disable-pip-version-check --retries 2 --require-hashes -r";
    let mut pip = Command::new(python);
    pip.args(install.split(' ')).arg(REQUIREMENTS);
    if let Err(said) = run(&mut pip) {
        let is_missing = REGISTRY_MISSING.iter().any(|sign| said.contains(sign));
        assert!(is_missing, "pip: {said}");
        let mut lines = said.lines();
        let error = lines.find(|line| line.starts_with("ERROR:"));
        return Err(format!(
            "the registry of Python packages does not answer; pip says {error:?}"
        ));
    }
    run(Command::new(python).args(["-c", LIBRARIES])).expect("the libraries work");
    Ok(())
}

/// Runs a program to completion. The error contains its output.
fn run(command: &mut Command) -> Result<(), String> {
    let ran = command.output().map_err(|error| error.to_string())?;
    if ran.status.success() {
        return Ok(());
    }
    let stdout = String::from_utf8_lossy(&ran.stdout);
    let stderr = String::from_utf8_lossy(&ran.stderr);
    Err(format!("{}\n{stdout}{stderr}", ran.status))
}
