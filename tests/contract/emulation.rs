//! A proxy that makes a real Redis look like another server or a hosted service, by imposing the
//! restrictions of a [`Profile`].

use std::collections::HashMap;
use std::io::{self, BufReader, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;

use redlock_quorum::testing::{ClusterMode, LocalCluster};
use redlock_resp::{Protocol, Reply};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::support::run;

/// The ways in which a server differs from Redis.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Profile {
    /// The fields of `INFO`, separated by spaces: `name:value`, or only the name of a field whose
    /// value is that of the real server.
    pub(crate) info: &'static str,
    /// The fields that only `INFO crdt` reports.
    pub(crate) crdt_info: &'static str,
    pub(crate) unknown_commands: &'static [&'static str],
    /// Whether a script needs at least one key, and the same hash tag in all its keys.
    pub(crate) is_sharded: bool,
    /// Whether `TIME` replies with integers instead of strings.
    pub(crate) has_integer_time: bool,
    /// Lua code that runs before each command of a script. It may change `command`, or return a
    /// reply. `call` runs a command, and `allows_undeclared_keys` is Dragonfly's flag of the script.
    pub(crate) before_command: &'static str,
}

impl Profile {
    /// A server that reports these fields, and has no other restriction.
    pub(crate) const fn reporting(info: &'static str) -> Self {
        Self {
            info,
            crdt_info: "",
            unknown_commands: &[],
            is_sharded: false,
            has_integer_time: false,
            before_command: "",
        }
    }
}

/// A real server behind the proxy.
pub(crate) struct Emulated {
    pub(crate) url: String,
    pub(crate) server: LocalCluster,
    proxy: Arc<Proxy>,
    /// The task that listens on the port of the second cluster member.
    replica_listener: JoinHandle<()>,
}

impl Emulated {
    /// Starts a server that is declared new.
    pub(crate) async fn start(profile: Profile) -> Self {
        let mut server = LocalCluster::builder().nodes(1);
        if profile.info.contains("redis_mode:cluster") {
            server = server.cluster_mode(ClusterMode::Alone);
        }
        let server = server.start().unwrap();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let replica = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let proxy = Arc::new(Proxy {
            profile,
            port: address.port(),
            replica_port: replica.local_addr().unwrap().port(),
            server_port: server.port(0),
            scripts: Mutex::default(),
            errors: Mutex::default(),
        });
        tokio::spawn(Arc::clone(&proxy).listen(listener));
        let replica_listener = tokio::spawn(Arc::clone(&proxy).listen(replica));
        let url = format!("redis://{address}");
        Self {
            url,
            server,
            proxy,
            replica_listener,
        }
    }

    /// Closes the port of the second cluster member, and returns its number.
    pub(crate) async fn close_replica_port(&mut self) -> u16 {
        self.replica_listener.abort();
        (&mut self.replica_listener).await.unwrap_err();
        self.proxy.replica_port
    }

    /// The errors that clients got, except for unknown commands and scripts. They include those of
    /// background work, which no caller sees.
    pub(crate) fn errors(&self) -> Vec<String> {
        self.proxy.errors.lock().unwrap().clone()
    }

    /// Brings the replica up to date. The replica is another database of the server, and begins empty.
    pub(crate) fn replicate(&self) {
        let copy = "for _, key in ipairs(redis.call('KEYS', '*')) do
            redis.call('COPY', key, key, 'DB', 1, 'REPLACE')
        end";
        run(&self.server, 0, &["EVAL", copy, "0"]);
    }

    /// Replaces the master with the replica, while all connections stay open.
    pub(crate) fn fail_over(&self) {
        run(&self.server, 0, &["SWAPDB", "0", "1"]);
        run(&self.server, 0, &["SCRIPT", "FLUSH"]);
        self.proxy.scripts.lock().unwrap().clear();
    }
}

struct Proxy {
    profile: Profile,
    port: u16,
    /// The port of a second cluster member, which is a replica. ElastiCache Serverless lists one on
    /// port 6380 of its host.
    replica_port: u16,
    server_port: u16,
    /// The texts of the scripts that clients have sent, by hash.
    scripts: Mutex<HashMap<String, String>>,
    errors: Mutex<Vec<String>>,
}

/// A client's request, and the error with which the profile refuses it, if it does.
type Pending = (Vec<String>, Option<String>);

impl Proxy {
    async fn listen(self: Arc<Self>, listener: TcpListener) {
        while let Ok((client, _)) = listener.accept().await {
            let proxy = Arc::clone(&self);
            // An error only means that the connection has ended.
            thread::spawn(move || proxy.serve(&client.into_std()?));
        }
    }

    fn serve(&self, client: &TcpStream) -> io::Result<()> {
        let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, self.server_port))?;
        client.set_nonblocking(false)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (sender, pending) = mpsc::channel();
        thread::scope(|scope| {
            scope.spawn(move || {
                let _ = self.forward_requests(client, server, &sender);
                server.shutdown(Shutdown::Write)
            });
            let _ = self.forward_replies(server, client, &pending);
            client.shutdown(Shutdown::Both)
        })
    }

    fn forward_requests(
        &self,
        client: &TcpStream,
        mut server: &TcpStream,
        pending: &mpsc::Sender<Pending>,
    ) -> io::Result<()> {
        let mut client = BufReader::new(client);
        loop {
            let request = Reply::read(&mut client)?;
            let request: Vec<_> = request.items().into_iter().map(text).collect();
            let refusal = self.refusal(&request);
            // A `PING` keeps the place of a refusal among the replies.
            let forwarded = match refusal {
                Some(_) => vec!["PING".to_owned()],
                None => self.restrict_script(request.clone()),
            };
            // The reply to a subscription is a push message.
            if !forwarded[0].ends_with("SUBSCRIBE") {
                pending.send((request, refusal)).map_err(io::Error::other)?;
            }
            server.write_all(&redlock_resp::encode(&forwarded))?;
        }
    }

    fn forward_replies(
        &self,
        server: &TcpStream,
        mut client: &TcpStream,
        pending: &mpsc::Receiver<Pending>,
    ) -> io::Result<()> {
        let mut server = BufReader::new(server);
        let port = client.local_addr()?.port();
        let mut protocol = Protocol::Resp2;
        loop {
            let mut reply = Reply::read(&mut server)?;
            if !matches!(reply, Reply::Push(_)) {
                let (request, refusal) = pending.recv().map_err(io::Error::other)?;
                reply = refusal.map_or_else(|| self.alter(port, &request, reply), Reply::Error);
            }
            // The first map is the reply to `HELLO 3`.
            if matches!(reply, Reply::Map(_)) {
                protocol = Protocol::Resp3;
            }
            if let Reply::Error(error) = &reply
                && !error.starts_with("NOSCRIPT")
                && !error.starts_with("ERR unknown command")
            {
                self.errors.lock().unwrap().push(error.clone());
            }
            let mut bytes = Vec::new();
            reply.write(protocol, &mut bytes);
            client.write_all(&bytes)?;
        }
    }

    fn refusal(&self, request: &[String]) -> Option<String> {
        let command = &*request[0];
        if self.profile.unknown_commands.contains(&command) {
            return Some(format!("ERR unknown command '{command}'"));
        }
        if !self.profile.is_sharded || !command.starts_with("EVAL") {
            return None;
        }
        let keys = &request[3..][..request[2].parse().unwrap()];
        let Some(first) = keys.first() else {
            return Some("ERR Lua scripts without any input keys are not supported".to_owned());
        };
        let is_one_slot = keys.iter().all(|key| hash_tag(key) == hash_tag(first));
        (!is_one_slot).then(|| "CROSSSLOT Keys in request don't hash to the same slot".to_owned())
    }

    /// Turns the call of a known script into an `EVAL` whose commands obey the profile.
    fn restrict_script(&self, mut request: Vec<String>) -> Vec<String> {
        let mut scripts = self.scripts.lock().unwrap();
        let script = match &*request[0] {
            "EVAL" => request[1].clone(),
            "EVALSHA" if scripts.contains_key(&request[1]) => scripts[&request[1]].clone(),
            "SCRIPT" if request[1] == "LOAD" => {
                scripts.insert(hash(&request[2]), request[2].clone());
                return request;
            }
            _ => return request,
        };
        request[0] = "EVAL".to_owned();
        request[1] = format!(
            "local server, allows_undeclared_keys = redis, {}
            local function restricted(call)
              return function(...)
                local command = {{ ... }}
                do {} end
                return call(unpack(command))
              end
            end
            local redis = {{ call = restricted(server.call), pcall = restricted(server.pcall) }}
            setmetatable(redis, {{ __index = server }})
            {script}",
            script.starts_with("--!df flags=allow-undeclared-keys"),
            self.profile.before_command
        );
        scripts.insert(hash(&script), script);
        request
    }

    fn alter(&self, port: u16, request: &[String], reply: Reply) -> Reply {
        let words: Vec<_> = request.iter().map(String::as_str).collect();
        match words[..] {
            ["INFO", section] if section.eq_ignore_ascii_case("crdt") => {
                info(self.profile.crdt_info, &reply)
            }
            ["INFO", ..] => info(self.profile.info, &reply),
            ["TIME"] if self.profile.has_integer_time => {
                let integer = |part| Reply::Int(text(part).parse().unwrap());
                Reply::Array(reply.items().into_iter().map(integer).collect())
            }
            ["CLUSTER", "NODES"] => self.cluster_nodes(port),
            _ => reply,
        }
    }

    /// The reply of the member on `port` to `CLUSTER NODES`.
    fn cluster_nodes(&self, port: u16) -> Reply {
        let members = [
            ("aa", self.port, "master - 0 1 0 connected 0-16383"),
            ("bb", self.replica_port, "slave aa 0 1 0 connected"),
        ];
        let lines = members.map(|(id, member_port, state)| {
            let myself = if member_port == port { "myself," } else { "" };
            format!("{id} 127.0.0.1:{member_port}@16379 {myself}{state}\n")
        });
        Reply::Verbatim(lines.concat())
    }
}

/// A reply to `INFO` with the fields of a profile.
fn info(fields: &str, real: &Reply) -> Reply {
    let real = text(real);
    let lines = fields.split_whitespace().filter_map(|field| {
        let is_wanted = |line: &&str| line.split(':').next() == Some(field);
        let fixed = field.contains(':').then_some(field);
        fixed.or_else(|| real.lines().find(is_wanted))
    });
    Reply::Verbatim(lines.flat_map(|line| [line, "\r\n"]).collect())
}

fn text(reply: &Reply) -> String {
    if let Reply::Verbatim(text) = reply {
        return text.clone();
    }
    String::from_utf8(reply.bulk().unwrap().to_vec()).unwrap()
}

fn hash(script: &str) -> String {
    redis::Script::new(script).get_hash().to_owned()
}

/// The part of a key that decides its slot.
fn hash_tag(key: &str) -> &str {
    let tag = key
        .split_once('{')
        .and_then(|(_, rest)| rest.split_once('}'));
    tag.map_or(key, |(tag, _)| tag)
}
