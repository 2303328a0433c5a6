//! The connector for a Unix socket.

use futures::future::BoxFuture;
use tokio::net::UnixStream;

use super::connector::{Accepted, Connector};
use crate::error::{FailureCause, NodeFailure};
use crate::node::connection::{Stream, classify_errors};

/// A connector that opens connections to the Unix socket at a path.
pub(crate) struct UnixSocket {
    pub(crate) path: String,
}

impl Connector for UnixSocket {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        Box::pin(async {
            let error = match UnixStream::connect(&self.path).await {
                Ok(stream) => return Ok(stream.into()),
                Err(error) => error,
            };
            let failure = classify_errors::from_socket_error(&error);
            if failure.cause() == Some(FailureCause::OpenFiles) {
                return Err(failure);
            }
            // The advice for all other connection errors is about hosts, ports and firewalls.
            let cause = FailureCause::UnixSocket;
            Err(classify_errors::unreachable(format_args!(
                "{cause}: {error}"
            )))
        })
    }

    /// A local proxy that listens on the socket may balance its connections over several servers.
    fn address_to_probe(&self) -> Option<String> {
        Some(self.path.clone())
    }
}

impl Stream for UnixStream {
    /// A Unix socket has no reset. The server still executes the commands that it has received, as
    /// it may after a TCP reset, so releases are retried in both cases.
    fn reset_on_drop(&mut self) {}
}
