//! Leader election among many candidates. A candidate campaigns, leads, and steps down as soon as
//! its lease is lost.
//!
//! `cargo run -p redlock-examples --example leader_election`
//!
//! Without `REDLOCK_NODES`, the example starts three local nodes and three candidates. The first
//! leader resigns. The second leader loses its lease because two nodes hang, and steps down. After
//! the nodes have resumed, a candidate leads again. The exit code is 0 only if there was never more
//! than one leader, and the terms increased. With `REDLOCK_NODES` set to comma-separated URLs, the
//! example runs as one candidate until Ctrl-C; start several instances.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{LockError, Loss, Redlock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc};

/// The TTL of the leader's lease, which is the longest time without a leader after a leader
/// crashes.
const TTL: Duration = Duration::from_secs(2);

/// A change in a candidate's state.
#[derive(Debug)]
enum CandidateEvent {
    /// The candidate has become the leader. The term is the fencing token, which the leader should
    /// send with every action on another system.
    Leads {
        term: u64,
    },
    Resigned,
    SteppedDown(Loss),
}

struct Candidate {
    name: &'static str,
    redlock: Redlock,
    /// Notified when the candidate has to resign, for example for a deployment.
    resign: Arc<Notify>,
    news: mpsc::UnboundedSender<(&'static str, CandidateEvent)>,
}

impl Candidate {
    /// Campaigns and leads in a loop, until `resign` is notified.
    async fn serve(self) -> Result<(), LockError> {
        let election = self
            .redlock
            .election("lock:reports")?
            .ttl(TTL)
            .value(self.name);
        loop {
            // A long wait costs nothing, because candidates wait in a queue and are notified.
            let leadership = tokio::select! {
                elected = election.campaign() => elected?,
                () = self.resign.notified() => return Ok(()),
            };
            tokio::select! {
                // Check for the loss first, so that no step of the work runs after it.
                biased;
                loss = leadership.lost() => self.report(CandidateEvent::SteppedDown(loss)),
                () = self.resign.notified() => {
                    self.report(CandidateEvent::Resigned);
                    return leadership.finish().await;
                }
                never = self.lead(leadership.term().get()) => match never {},
            }
        }
    }

    /// The leader's work, which never finishes. When the leadership is lost, this future is dropped
    /// at its next await, and the work stops. For work that finishes, use `Election::lead`.
    async fn lead(&self, term: u64) -> ! {
        self.report(CandidateEvent::Leads { term });
        loop {
            // ... a step of the work ...
            tokio::time::sleep(TTL / 20).await;
        }
    }

    fn report(&self, news: CandidateEvent) {
        // An error means that the receiver was dropped.
        let _ = self.news.send((self.name, news));
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    match std::env::var("REDLOCK_NODES") {
        Ok(nodes) => one_candidate(&nodes).await,
        Err(_) => run_demo().await,
    }
}

async fn one_candidate(nodes: &str) -> Result<(), Box<dyn Error>> {
    let redlock = Redlock::connect(nodes.split(',')).await?;
    let (news, mut heard) = mpsc::unbounded_channel();
    let resign = Arc::new(Notify::new());
    let candidate = Candidate {
        name: "I",
        redlock: redlock.clone(),
        resign: Arc::clone(&resign),
        news,
    };
    let serving = tokio::spawn(candidate.serve());
    println!("I campaign; Ctrl-C ends it.");
    // systemd and Kubernetes stop a service with SIGTERM.
    let mut terminate = signal(SignalKind::terminate())?;
    loop {
        tokio::select! {
            news = heard.recv() => match news {
                Some((name, news)) => print_event(name, &news),
                None => break,
            },
            _ = tokio::signal::ctrl_c() => resign.notify_one(),
            _ = terminate.recv() => resign.notify_one(),
        }
    }
    let served = serving.await;
    // Without the shutdown, a lock whose release is still in flight would stay taken until its TTL
    // expires.
    redlock.shutdown().await;
    served??;
    Ok(())
}

/// How long the demo waits for its local nodes. The default is too short for a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the demo: simulates three candidates, as if on three machines.
async fn run_demo() -> Result<(), Box<dyn Error>> {
    let cluster = LocalCluster::start(3)?;
    println!("Three nodes are up. Anna, Bert and Carla want to lead.\n");
    let (news, heard) = mpsc::unbounded_channel();
    let mut resigns = HashMap::new();
    for name in ["Anna", "Bert", "Carla"] {
        let redlock = Redlock::builder()
            .nodes(cluster.urls())
            .node_timeout(NODE_TIMEOUT)
            .connect_timeout(NODE_TIMEOUT)
            .connect()
            .await?;
        let resign = Arc::new(Notify::new());
        resigns.insert(name, Arc::clone(&resign));
        let candidate = Candidate {
            name,
            redlock,
            resign,
            news: news.clone(),
        };
        tokio::spawn(candidate.serve());
    }
    drop(news);
    let mut election = Election {
        heard,
        leader: None,
        term: 0,
        as_told: true,
    };

    let first = election.until_somebody_leads().await?;
    println!("        ({first} is told to resign, for a deployment.)");
    resigns[first].notify_one();
    let second = election.until_somebody_leads().await?;

    println!("        (Two of the three nodes hang: no quorum. The lease cannot be renewed.)");
    cluster.pause(0)?;
    cluster.pause(1)?;
    election.until_nobody_leads().await?;
    println!("        (The nodes go on.)");
    cluster.resume(0)?;
    cluster.resume(1)?;
    let third = election.until_somebody_leads().await?;

    println!("\nThree terms, one after the other, led by {first}, {second} and {third}.");
    resigns.values().for_each(|resign| resign.notify_one());
    if !election.as_told || first == second {
        return Err("That is NOT how it should have gone.".into());
    }
    Ok(())
}

/// Tracks the current leader and term from the events that the candidates report.
struct Election {
    heard: mpsc::UnboundedReceiver<(&'static str, CandidateEvent)>,
    leader: Option<&'static str>,
    term: u64,
    as_told: bool,
}

impl Election {
    async fn until_somebody_leads(&mut self) -> Result<&'static str, Box<dyn Error>> {
        let before = self.term;
        loop {
            self.receive_event().await?;
            if let (Some(leader), true) = (self.leader, before < self.term) {
                return Ok(leader);
            }
        }
    }

    async fn until_nobody_leads(&mut self) -> Result<(), Box<dyn Error>> {
        while self.leader.is_some() {
            self.receive_event().await?;
        }
        Ok(())
    }

    async fn receive_event(&mut self) -> Result<(), Box<dyn Error>> {
        let (name, news) = self.heard.recv().await.ok_or("all candidates have gone")?;
        print_event(name, &news);
        match news {
            CandidateEvent::Leads { term } => {
                self.as_told &= self.term < term;
                (self.leader, self.term) = (Some(name), term);
            }
            CandidateEvent::Resigned | CandidateEvent::SteppedDown(_)
                if self.leader == Some(name) =>
            {
                self.leader = None;
            }
            CandidateEvent::Resigned | CandidateEvent::SteppedDown(_) => {}
        }
        Ok(())
    }
}

fn print_event(name: &str, news: &CandidateEvent) {
    match news {
        CandidateEvent::Leads { term } => println!("{name:>6}: I lead, in term {term}."),
        CandidateEvent::Resigned => println!("{name:>6}: I resign, and give the lock back."),
        CandidateEvent::SteppedDown(loss) => println!("{name:>6}: I step down: {loss}."),
    }
}
