//! Read locks of one name. Their holders do not exclude each other, but each needs a fencing token
//! above all earlier ones, and so competes with the other clients' readers.

use std::time::Duration;

use futures::future::try_join_all;
use redlock_bench::Error;
use redlock_bench::sides::Side;
use redlock_console::output::{percentile, short};
use redlock_quorum::testing::{Clients, Link, Linked, LocalCluster};
use redlock_quorum::{Fencing, Redlock};

use crate::load::{offer, per_second};

const CLIENTS: usize = 8;
const RATES: [f64; 2] = [100.0, 1000.0];
const SECONDS: u32 = 6;
const ROUTE: Link = Link::Slow {
    latency: Duration::from_millis(2),
    jitter: Duration::from_millis(2),
};

/// Returns a Markdown table.
pub(crate) async fn measure(cluster: LocalCluster) -> Result<String, Error> {
    let count = cluster.urls().len();
    let nodes = Linked::new(cluster, 1)?;
    (0..count).for_each(|node| nodes.set_link(Clients::All, node, ROUTE));
    let urls = nodes.urls(0);
    let mut table =
        "| fencing | requested | served | p99 latency |\n|---|---|---|---|\n".to_owned();
    for (fencing, label) in [(Fencing::Off, "off"), (Fencing::On, "on")] {
        for rate in RATES {
            let connect = |_| Side::Reader.connect(&urls, Redlock::builder().fencing(fencing));
            let lockers = try_join_all((0..CLIENTS).map(connect)).await?;
            let name = format!("catalog:{label}:{rate}");
            let lasts = Duration::from_secs(SECONDS.into());
            let requests = offer(&lockers, Some(&name), rate, lasts).await;
            let served = per_second(&requests, 1..SECONDS);
            let latencies = requests.iter().map(|request| request.ended - request.began);
            let p99 = short(percentile(latencies, 99).unwrap_or_default());
            table += &format!("| {label} | {rate}/s | {served:.0}/s | {p99} |\n");
        }
    }
    Ok(table)
}
