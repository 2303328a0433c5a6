//! Starts the servers of a system, with the settings that its documentation recommends.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Signal, getuid};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::client::Client;
use crate::process::Process;
use crate::system::System;

/// The parent of all data directories. Unlike `/tmp` on many systems, it is on a disk.
const DISK: &str = "/var/tmp";

/// The time within which the servers must grant their first lock. Three JVMs start slowly.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// The timeout of one attempt to get the first lock, and of one status request.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The user that runs PostgreSQL if this program runs as root.
const POSTGRES: &str = "postgres";

/// The servers of a system. Dropping the value stops them, and removes their files.
pub(crate) struct Servers {
    pub(crate) system: System,
    // Dropped before the directory.
    processes: Vec<Process>,
    pub(crate) addresses: Vec<String>,
    directory: TempDir,
}

impl Servers {
    /// Starts the servers, and waits until they grant a lock.
    pub(crate) async fn start(system: System) -> Result<Self, Error> {
        let directory = tempfile::Builder::new()
            .prefix("redlock-compare-")
            .tempdir_in(DISK)?;
        let ports = Ports::find(system.size())?;
        let addresses = ports
            .clients
            .iter()
            .map(|port| format!("127.0.0.1:{port}"))
            .collect();
        let mut servers = Self {
            system,
            processes: Vec::new(),
            addresses,
            directory,
        };
        for node in 0..system.size() {
            let process = servers.launch(node, &ports)?;
            servers.processes.push(process);
        }
        servers.ready().await?;
        Ok(servers)
    }

    pub(crate) async fn connect(&self) -> Result<Client, Error> {
        Client::connect(self.system, &self.addresses).await
    }

    /// Resumes paused servers, and waits until they grant locks and agree on a leader.
    pub(crate) async fn resume(&mut self) -> Result<(), Error> {
        self.processes
            .iter()
            .try_for_each(|process| process.signal(Signal::CONT))?;
        self.ready().await
    }

    fn launch(&self, node: usize, ports: &Ports) -> Result<Process, Error> {
        let program = self.system.program()?;
        let data = self.directory.path().join(node.to_string());
        fs::create_dir(&data)?;
        let path = data.display();
        let port = ports.clients[node];
        let file = data.join("config");
        let mut command = Process::command(&program, &[]);
        match self.system {
            System::RedlockVolatile
            | System::RedisVolatile
            | System::RedlockDurable
            | System::RedisDurable => {
                let is_durable =
                    matches!(self.system, System::RedlockDurable | System::RedisDurable);
                let durability = if is_durable {
                    "appendonly yes\nappendfsync always"
                } else {
                    "appendonly no"
                };
                let text = format!(
                    "bind 127.0.0.1\nport {port}\ndir {path}\nsave \"\"\nmaxmemory-policy noeviction\n{durability}\n"
                );
                fs::write(&file, text)?;
                command.arg(file);
            }
            System::PostgreSql => {
                initialize_postgresql(&program, &data)?;
                command = postgresql(&program.with_file_name("postgres"));
                command.arg("-D").arg(data.join("data")).args([
                    "-h",
                    "127.0.0.1",
                    "-p",
                    &port.to_string(),
                ]);
                command.args(["-c", "unix_socket_directories="]);
            }
            System::Etcd => {
                let peer = |node: usize| format!("http://127.0.0.1:{}", ports.peers[node]);
                let all: Vec<_> = (0..ports.peers.len())
                    .map(|n| format!("{n}={}", peer(n)))
                    .collect();
                let client = format!("http://127.0.0.1:{port}");
                let peer = peer(node);
                command
                    .arg("--name")
                    .arg(node.to_string())
                    .arg("--data-dir")
                    .arg(&data);
                command.args([
                    "--listen-client-urls",
                    &client,
                    "--advertise-client-urls",
                    &client,
                ]);
                command.args([
                    "--listen-peer-urls",
                    &peer,
                    "--initial-advertise-peer-urls",
                    &peer,
                ]);
                command.args(["--initial-cluster", &all.join(",")]);
            }
            System::ZooKeeper => {
                // The timeouts are those of ZooKeeper's sample configuration.
                let mut text = format!(
                    "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={path}\nclientPort={port}\n\
                     clientPortAddress=127.0.0.1\nadmin.enableServer=false\n"
                );
                for (node, (peer, election)) in ports.peers.iter().zip(&ports.elections).enumerate()
                {
                    text.push_str(&format!("server.{node}=127.0.0.1:{peer}:{election}\n"));
                }
                fs::write(&file, text)?;
                fs::write(data.join("myid"), node.to_string())?;
                command = Process::command("java", &[]);
                let path = format!("{}:/usr/share/java/slf4j-simple.jar", program.display());
                command
                    .args([
                        "-cp",
                        &path,
                        "org.apache.zookeeper.server.quorum.QuorumPeerMain",
                    ])
                    .arg(file);
            }
        }
        let log = File::create(data.join("log"))?;
        command.stdout(log.try_clone()?).stderr(log);
        // SIGKILL would leave the shared memory of PostgreSQL behind.
        let end = if self.system == System::PostgreSql {
            Signal::QUIT
        } else {
            Signal::KILL
        };
        Ok(Process::start(&mut command, end)?)
    }

    /// Waits until the servers grant a lock.
    async fn ready(&mut self) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let lock = async {
                let client = self.connect().await?;
                client.declare_new().await?;
                client.with_lock("ready", async {}).await?;
                self.find_leader().await
            };
            let failure = match timeout(ATTEMPT_TIMEOUT, lock).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no reply".to_owned(),
            };
            for process in &mut self.processes {
                if process.has_exited()? || began.elapsed() > START_TIMEOUT {
                    return Err(
                        format!("the servers do not start: {failure}; {}", self.log()).into(),
                    );
                }
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Returns the leader, or the first server of a system without leaders.
    pub(crate) async fn leader(&mut self) -> Result<&mut Process, Error> {
        let leader = self.find_leader().await?;
        Ok(&mut self.processes[leader])
    }

    /// Fails unless exactly one server considers itself the leader.
    async fn find_leader(&self) -> Result<usize, Error> {
        let mut leaders = Vec::new();
        for (node, address) in self.addresses.iter().enumerate() {
            let leads = match self.system {
                System::Etcd => {
                    let status = etcd_client::Client::connect([address], None)
                        .await?
                        .status()
                        .await?;
                    status
                        .header()
                        .is_some_and(|header| header.member_id() == status.leader())
                }
                System::ZooKeeper => {
                    let mut stream = TcpStream::connect(address)?;
                    let mut text = String::new();
                    stream.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
                    stream.write_all(b"srvr")?;
                    stream.read_to_string(&mut text)?;
                    text.contains("Mode: leader")
                }
                System::RedlockVolatile
                | System::RedlockDurable
                | System::RedisVolatile
                | System::RedisDurable
                | System::PostgreSql => node == 0,
            };
            if leads {
                leaders.push(node);
            }
        }
        let [leader] = leaders[..] else {
            return Err(format!("{} servers are the leader", leaders.len()).into());
        };
        Ok(leader)
    }

    /// Returns the memory of all servers, in megabytes.
    pub(crate) fn memory(&self) -> Result<f64, Error> {
        let sizes: Result<Vec<u64>, _> = self.processes.iter().map(Process::memory).collect();
        let kilobytes = sizes?.iter().sum::<u64>() as f64;
        Ok(kilobytes / 1024.0)
    }

    /// Returns the last lines of the first server's log.
    fn log(&self) -> String {
        let log = fs::read_to_string(self.directory.path().join("0/log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }
}

/// Returns the median time of a small write with `fsync`, for which every durable system waits.
pub(crate) fn fsync_latency() -> Result<Duration, Error> {
    let mut file = tempfile::tempfile_in(DISK)?;
    let mut times = Vec::new();
    for _ in 0..101 {
        let began = Instant::now();
        file.write_all(&[0; 100])?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

/// Ports that were free a moment ago.
struct Ports {
    clients: Vec<u16>,
    peers: Vec<u16>,
    elections: Vec<u16>,
}

impl Ports {
    fn find(servers: usize) -> Result<Self, Error> {
        let mut listeners = Vec::new();
        let mut ports = || {
            let take = |_| {
                let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                let port = listener.local_addr()?.port();
                listeners.push(listener);
                Ok(port)
            };
            (0..servers).map(take).collect::<Result<Vec<u16>, Error>>()
        };
        Ok(Self {
            clients: ports()?,
            peers: ports()?,
            elections: ports()?,
        })
    }
}

/// Creates a database in `directory/data`, which belongs to the user of the server.
fn initialize_postgresql(initdb: &Path, directory: &Path) -> Result<(), Error> {
    if getuid().is_root() {
        let parent = directory.parent().ok_or("the root is no data directory")?;
        let status = Command::new("chown")
            .arg(POSTGRES)
            .args([parent, directory])
            .status()?;
        if !status.success() {
            return Err("PostgreSQL refuses to run as root, and there is no user postgres".into());
        }
    }
    let mut command = postgresql(initdb);
    command.arg("-D").arg(directory.join("data")).args([
        "-U",
        POSTGRES,
        "--auth=trust",
        "--no-sync",
    ]);
    let output = command.output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into())
    }
}

/// Returns the command for a program of PostgreSQL, which refuses to run as root.
fn postgresql(program: &Path) -> Command {
    let user = ["--reuid", POSTGRES, "--regid", POSTGRES, "--clear-groups"];
    Process::command(program, if getuid().is_root() { &user } else { &[] })
}
