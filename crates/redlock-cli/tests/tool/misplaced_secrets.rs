//! A generated secret in the wrong place: in every argument, every setting and the serde support.
//!
//! The arguments come from clap's help, and the settings from `Setting::all`, so that new ones are
//! covered.

use std::fs;

use redlock_quorum::{Redlock, RedlockBuilder, Setting};
use redlock_testing::support::Random;
use serde_json::{Value, json};

use crate::certificates::{Authority, Validity};
use crate::support::{Ended, Scene, program};

const SEED: u64 = 1;

/// Texts in which users have their secrets. None is a valid URL of a node, so nothing connects.
const NOTATIONS: [&str; 12] = [
    "redis://:SECRET@127.0.0.1:port",
    "redis:/:SECRET@127.0.0.1",
    "redis://127.0.0.1,password=SECRET",
    "127.0.0.1:1,password=SECRET,ssl=True",
    "tcp://127.0.0.1?auth=SECRET",
    "unix:/socket&pass=SECRET",
    "locks:SECRET@127.0.0.1",
    "SECRET@127.0.0.1",
    "pg_dump postgres://app:SECRET@127.0.0.1/app",
    "mysql -pSECRET app",
    r#"{"host":"127.0.0.1","password":"SECRET"}"#,
    "-----BEGIN PRIVATE KEY-----\nSECRET/SECRET\n-----END PRIVATE KEY-----",
];

/// What an environment file, or an editor on Windows, leaves around a secret or its notation. A secret
/// with only a line break is absent: `--set` trims it to a plain word, which an error repeats.
const WRAPPINGS: [&str; 7] = [
    "\"SECRET\"",
    "'SECRET'",
    "\"SECRET\"\r\n",
    "\"NOTATION\"",
    "'NOTATION'\r",
    "NOTATION\r",
    "NOTATION\n",
];

/// The number of notations that each argument and setting gets, which keeps the test short.
const NOTATIONS_PER_PLACE: usize = 3;

/// The arguments that accept any text: names and values that are public, places for output, and
/// commands that a chaos report repeats.
const FREE_TEXT: [&str; 9] = [
    "<KEY>",
    "<NAME>",
    "[PREFIX]",
    "--value",
    "--directory",
    "--plot",
    "--report",
    "--check",
    "[COMMAND]",
];

/// A generated secret, and the outputs that contain a part of it.
struct Search {
    random: Random,
    secret: String,
    leaks: Vec<String>,
}

impl Search {
    fn new() -> Self {
        let mut random = Random::new(SEED);
        let letters = b"ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz";
        let secret = (0..24).map(|_| char::from(letters[random.index(letters.len())]));
        Self {
            secret: secret.collect(),
            random,
            leaks: Vec::new(),
        }
    }

    /// Returns the secret in `count` different notations, and in one wrapping. If `place` names the
    /// file of a secret, it also gets the bare secret.
    fn texts(&mut self, place: &str, count: usize) -> Vec<String> {
        let first = self.random.index(NOTATIONS.len());
        let notations = NOTATIONS.iter().cycle().skip(first).take(count);
        let mut texts: Vec<_> = notations
            .map(|notation| notation.replace("SECRET", &self.secret))
            .collect();
        let wrapping = WRAPPINGS[self.random.index(WRAPPINGS.len())];
        let wrapped = wrapping.replace("SECRET", &self.secret);
        texts.push(wrapped.replace("NOTATION", &texts[0]));
        let endings = ["password_file", "key_file", "password-file", "tls-key"];
        if endings.iter().any(|ending| place.ends_with(ending)) {
            texts.push(self.secret.clone());
        }
        texts
    }

    /// Records a leak if `output` has six consecutive letters of the secret, in any case.
    fn check(&mut self, place: &str, output: &str) {
        let secret = self.secret.to_lowercase();
        let lowercase = output.to_lowercase();
        if (6..=secret.len()).any(|end| lowercase.contains(&secret[end - 6..end])) {
            self.leaks.push(format!("{place}: {output}"));
        }
    }

    fn check_builder(&mut self, place: &str, builder: RedlockBuilder) {
        for error in builder.settings().err().unwrap_or_default() {
            self.check(place, &format!("{error} {error:?}"));
        }
    }

    fn check_serde(&mut self, place: &str, json: &str) {
        match serde_json::from_str(json) {
            Ok(builder) => self.check_builder(place, builder),
            Err(error) => self.check(place, &format!("{error} {error:?}")),
        }
    }

    /// Runs the tool, which must refuse the command line.
    fn check_tool(&mut self, scene: &Scene, words: &[String]) {
        let mut tool = program("redlock");
        tool.args(words);
        let ended = scene.start_command(tool).finish();
        assert_ne!(ended.code, 0, "{words:?} is accepted: {ended:?}");
        self.check(&words[0], &(ended.stdout + &ended.stderr));
    }
}

#[test]
fn no_error_repeats_a_misplaced_secret() {
    let mut search = Search::new();
    search_settings(&mut search);
    search_arguments(&mut search);
    let count = search.leaks.len();
    assert!(count == 0, "{count} leaks:\n{}", search.leaks.join("\n"));
}

fn search_settings(search: &mut Search) {
    let authority = Authority::new("ours");
    let files = authority.issue("127.0.0.1", Validity::Now);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("redlock.toml");
    // Whether a setting is used, and so which error it causes, depends on the other settings.
    let tls = json!({ "nodes": "rediss+sentinel://127.0.0.1/a", "tls_ca_file": files.ca });
    let mut mutual_tls = tls.clone();
    mutual_tls["tls_cert_file"] = json!(files.certificate);
    mutual_tls["tls_key_file"] = json!(files.key);
    for others in [json!({ "nodes": "redis://127.0.0.1" }), tls, mutual_tls] {
        let builder: RedlockBuilder = serde_json::from_value(others.clone()).unwrap();
        for name in Setting::all().map(Setting::name) {
            for text in search.texts(name, NOTATIONS_PER_PLACE) {
                search.check_builder(name, builder.clone().flag("--set", name, &text));
                let node = format!("[[nodes]]\nurl = {}\n", others["nodes"]);
                for table in ["", &node] {
                    fs::write(&file, format!("{table}{name} = {text:?}")).unwrap();
                    search.check_builder(name, builder.clone().file(&file));
                }
                let mut embedded = others.clone();
                *name
                    .split('.')
                    .fold(&mut embedded, |table, key| &mut table[key]) = text.into();
                search.check_serde(name, &embedded.to_string());
            }
        }
    }
    for text in search.texts("", NOTATIONS.len()) {
        let flag = format!("--set {text}");
        search.check_builder("name", Redlock::builder().flag(&flag, &text, "1"));
        let string = Value::from(text).to_string();
        for shape in [
            "TEXT",
            "{TEXT: null}",
            r#"{TEXT: {"ttl": "1s"}}"#,
            "{TEXT: 1, TEXT: 2}",
            r#"{"nodes": [{"url": "redis://127.0.0.1", "name": TEXT, TEXT: 1}]}"#,
        ] {
            search.check_serde(shape, &shape.replace("TEXT", &string));
        }
    }
}

fn search_arguments(search: &mut Search) {
    let scene = Scene::new(1);
    let authority = Authority::new("ours");
    let files = authority.issue("127.0.0.1", Validity::Now);
    let mut searched = Vec::new();
    for subcommand in Subcommand::all_below(Vec::new()) {
        let arguments = subcommand.options.iter().chain(&subcommand.positionals);
        for argument in arguments.filter(|argument| !FREE_TEXT.contains(&argument.as_str())) {
            for text in search.texts(argument, NOTATIONS_PER_PLACE) {
                let mut words = subcommand.line(argument, &text);
                match argument.as_str() {
                    "--tls-cert" => words.push(format!("--tls-key={}", files.key.display())),
                    "--tls-key" => {
                        words.push(format!("--tls-cert={}", files.certificate.display()));
                    }
                    _ => {}
                }
                search.check_tool(&scene, &words);
            }
            searched.push(argument.clone());
        }
    }
    for expected in ["--tls-key", "--scenario", "[FILE]", "<COMMAND>"] {
        assert!(searched.iter().any(|one| one == expected), "{searched:?}");
    }
    for text in search.texts("", NOTATIONS.len()) {
        // The no-break space is a syntax error in the line of the password.
        let file = format!(
            "\u{a0}password = {text:?}\nnodes = '{}'",
            scene.cluster.url(0)
        );
        scene.write("pasted.toml", file);
        scene.write("other.toml", format!("nodes = [{text:?}]\n{text:?} = 1"));
        for line in [
            "TEXT",
            "doctor TEXT",
            "run job true TEXT",
            "tune --write pasted.toml",
            "chaos --scenario other.toml",
        ] {
            let words = line.split(' ').map(|word| word.replace("TEXT", &text));
            search.check_tool(&scene, &words.collect::<Vec<_>>());
        }
    }
}

/// A subcommand and its arguments that take a value, as its help lists them.
struct Subcommand {
    path: Vec<String>,
    options: Vec<String>,
    /// The names in their brackets: `<REQUIRED>` or `[OPTIONAL]`.
    positionals: Vec<String>,
}

impl Subcommand {
    /// Returns the subcommand at `path`, or those below it if it has any.
    fn all_below(path: Vec<String>) -> Vec<Self> {
        let ended = Ended::of(
            program("redlock")
                .args(&path)
                .arg("-h")
                .env("COLUMNS", "1000"),
        );
        let help = &ended.quietly(0).stdout;
        let mut below = Vec::new();
        let mut this = Self {
            path,
            options: Vec::new(),
            positionals: Vec::new(),
        };
        let lines = help
            .lines()
            .take_while(|line| !line.starts_with("Exit codes"));
        for row in lines.filter(|line| line.starts_with("  ")) {
            // Two spaces separate the syntax of an argument from its description.
            let syntax = row.trim_start().split("  ").next().unwrap();
            match syntax.split(' ').collect::<Vec<_>>()[..] {
                [name] if name.starts_with(['<', '[']) => {
                    this.positionals.push(name.trim_end_matches('.').to_owned());
                }
                [.., option, _] if option.starts_with("--") => this.options.push(option.to_owned()),
                [name] if !name.starts_with('-') && name != "help" => {
                    let path = [&this.path[..], &[name.to_owned()]].concat();
                    below.extend(Self::all_below(path));
                }
                _ => {}
            }
        }
        if below.is_empty() { vec![this] } else { below }
    }

    /// Returns a command line that gives `text` to `argument`, and `true` to the required arguments.
    fn line(&self, argument: &str, text: &str) -> Vec<String> {
        let mut words = self.path.clone();
        if argument.starts_with("--") {
            words.push(format!("{argument}={text}"));
        }
        for positional in &self.positionals {
            if positional == "<COMMAND>" {
                words.push("--".to_owned());
            }
            if positional == argument {
                words.push(text.to_owned());
            } else if positional.starts_with('<') {
                words.push("true".to_owned());
            }
        }
        words
    }
}
