//! A client's second connection to a node, as a part of a model. Its requests and replies are
//! separate steps, so its events reach the client late, out of order with those of the main
//! connection, and twice.

use std::sync::Arc;

use crate::fixtures::{Client, Server, side_connection};
use crate::types::Moment;
use crate::{Action, Event, NodeRecord, ProbeResult};

/// The most requests on the connection: enough for a read, a write and the probe.
const REQUESTS_MAX: u8 = 3;

#[derive(Clone, Debug, Default, Hash, PartialEq)]
pub(super) struct SideConnection {
    requests: u8,
    /// The record that the server had at the last read, which a write must find unchanged.
    read: Option<Arc<NodeRecord>>,
    /// The reply that is on its way to the client.
    in_flight: Option<Event>,
    /// The first reply, until the client has received it a second time.
    duplicate: Option<Event>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum SideStep {
    /// The server executes the client's next request.
    Execute,
    /// The client receives the reply.
    Deliver,
    /// The client receives the first reply again.
    Duplicate,
}

impl SideStep {
    pub(super) const ALL: [Self; 3] = [Self::Execute, Self::Deliver, Self::Duplicate];
}

impl SideConnection {
    /// Applies a step to the connection of `client` to `node`; `None` if the step is impossible.
    pub(super) fn apply(
        &mut self,
        step: SideStep,
        client: &mut Client,
        node: usize,
        server: &mut Server,
        now: Moment,
    ) -> Option<()> {
        let id = side_connection(node);
        let mut event = match step {
            SideStep::Execute => return self.execute(client, node, server, now),
            SideStep::Deliver => self.in_flight.take()?,
            SideStep::Duplicate => self.duplicate.take()?,
        };
        if let Event::Observed { report, .. } = &mut event {
            report.reading.received = now;
        }
        if step == SideStep::Deliver && self.requests == 1 {
            self.duplicate = Some(event.clone());
        }
        let _ = client.machine.handle(id, event, now);
        Some(())
    }

    /// The server may be another process than at the previous request, as behind a proxy.
    fn execute(
        &mut self,
        client: &mut Client,
        node: usize,
        server: &mut Server,
        now: Moment,
    ) -> Option<()> {
        (self.in_flight.is_none() && self.requests < REQUESTS_MAX).then_some(())?;
        let id = side_connection(node);
        if self.requests == 0 {
            let _ = client.machine.handle(id, Event::Connecting, now);
        }
        self.requests += 1;
        self.in_flight = Some(match client.machine.action(id) {
            Action::Observe => {
                self.read.clone_from(&server.record);
                server.observed(now)
            }
            Action::WriteRecord(record) if server.record == self.read => {
                server.record = Some(Arc::clone(&record));
                Event::RecordWritten(record)
            }
            Action::WriteRecord(_) => Event::WriteConflict,
            Action::Probe(_) => Event::Probed(ProbeResult::OneMaster),
            Action::Wait(_) => Event::Timer,
            Action::Close(_) => Event::Disconnected,
        });
        Some(())
    }
}
