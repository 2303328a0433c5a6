//! The recognition of the containers that run a Redis or Valkey server.
//!
//! A stopped node is started again, so a finished job must not be taken for a node. The name of a
//! server's program is no proof, because `redis-server` is also a common host name.

use super::super::error::ClusterError;
use super::docker::{inspect, run_docker};

const SERVER_PROGRAMS: [&str; 2] = ["redis-server", "valkey-server"];

/// Whether a container runs a server. `words` are its command line and its environment variables.
pub(super) fn runs_server(name: &str, words: &[String]) -> Result<bool, ClusterError> {
    if words.iter().any(|word| word == "--sentinel") {
        return Ok(false);
    }
    if has_server_program(words) || passes_options_to_server(name)? {
        return Ok(true);
    }
    // A script can take its program from a variable.
    let mentions_server = words.iter().any(|word| ends_with_server(word));
    Ok(mentions_server && has_server_process(name)?)
}

/// Whether a word names a server, and is not an assignment, a URL or the value of a host option.
fn has_server_program(words: &[String]) -> bool {
    words.iter().enumerate().any(|(index, word)| {
        let previous = words[..index].last();
        let is_host = previous.is_some_and(|option| option == "-h" || option.ends_with("-host"));
        ends_with_server(word) && !word.contains(['=', ':']) && !is_host
    })
}

/// Whether the container gives only options or a configuration file to the entry point of a
/// server's image. The entry points of the official images then start the server.
fn passes_options_to_server(name: &str) -> Result<bool, ClusterError> {
    const WANTED: &str = "{{json .Config.Entrypoint}}{{range .Config.Cmd}}\n{{.}}{{end}}";
    let own = inspect(name, WANTED)?;
    let first_argument = own.lines().nth(1).unwrap_or_default();
    if !first_argument.starts_with('-') && !first_argument.ends_with(".conf") {
        return Ok(false);
    }
    let image = inspect(name, "{{.Image}}")?;
    let Ok(default) = run_docker(&["image", "inspect", "--format", WANTED, image.trim()]) else {
        // A container can outlive its image.
        return has_server_process(name);
    };
    let keeps_entry_point = own.lines().next() == default.lines().next();
    Ok(keeps_entry_point && default.lines().nth(1).is_some_and(ends_with_server))
}

fn has_server_process(name: &str) -> Result<bool, ClusterError> {
    let status = inspect(name, "{{.State.Status}}")?;
    if !matches!(status.trim(), "running" | "paused") {
        return Ok(false);
    }
    let processes = run_docker(&["top", name, "-o", "pid,comm"])?;
    Ok(processes.split_whitespace().any(ends_with_server))
}

fn ends_with_server(word: &str) -> bool {
    SERVER_PROGRAMS.iter().any(|server| word.ends_with(server))
}
