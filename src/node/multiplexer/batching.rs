//! The trait that separates the multiplexer from the meaning of its commands.

use redis::RedisResult;

use super::LockedCalls;
use crate::node::connection::ReadBuffer;

/// Turns the calls of one connection into bytes, and its replies into the results of these calls.
///
/// The connection's driver owns the implementing value. The multiplexer decides when calls are
/// written, withdrawn and finished, and knows nothing else about them.
///
/// Only [`encode`](Self::encode), [`decode`](Self::decode) and [`report`](Self::report) run
/// without the multiplexer's mutex. The other functions must not take a lock, or call code that
/// might.
pub(crate) trait Batching: Sized + Send + Unpin + 'static {
    /// The state of one call: its commands, and the replies so far. It is dropped under the mutex.
    type Call: Send;
    /// The commands of one call. They are cloned for each write, which must be cheap.
    type Commands: Clone + Send + Unpin;
    /// What the caller gets from a finished call.
    type Replies;
    /// What a finished call has to report, whether or not its caller still waits.
    type Report: Send + Unpin;
    /// The settings that callers can change while the driver runs.
    type Settings: Copy + Default + Send;
    /// The state of [`encode_cleanup`](Self::encode_cleanup), which outlives the driver.
    type CleanupEncoder: From<Self::Settings> + Send;

    // One call

    fn commands(call: &Self::Call) -> &Self::Commands;

    /// Whether a reply to the call is still missing.
    fn awaits_reply(call: &Self::Call) -> bool;

    /// Takes the replies out of a finished call.
    fn take_replies(call: &mut Self::Call) -> Self::Replies;

    /// The approximate size of the commands, in bytes.
    fn size(commands: &Self::Commands) -> usize;

    /// Whether the commands clean up on the server. Such commands are written even if their caller
    /// has dropped the call, or the runtime is shutting down.
    fn is_cleanup(commands: &Self::Commands) -> bool;

    /// Appends cleanup commands to `out`, in a form that works although no reply is read.
    fn encode_cleanup(
        encoder: &mut Self::CleanupEncoder,
        commands: &Self::Commands,
        out: &mut Vec<u8>,
    );

    /// Called when a call has all its replies, or its connection has closed.
    fn take_report(call: &mut Self::Call) -> Option<Self::Report>;

    /// Called with the result of [`take_report`](Self::take_report), before the caller is woken.
    fn report(report: Self::Report);

    // Writing

    fn apply_settings(&mut self, settings: Self::Settings);

    /// Encodes the calls of the next write. Each comes with its slot, which identifies the call
    /// when its replies arrive.
    fn encode(&mut self, calls: impl Iterator<Item = (usize, Self::Commands)>);

    /// The result of the last [`encode`](Self::encode).
    fn encoded(&self) -> &[u8];

    // Reading

    /// Takes all complete replies out of `buffer`, and keeps them for [`deliver`](Self::deliver).
    /// Called after each read.
    ///
    /// # Errors
    ///
    /// A reply is malformed, or does not match its command. The connection is then closed.
    fn decode(&mut self, buffer: &mut ReadBuffer) -> RedisResult<()>;

    /// Adds the decoded replies to their calls. Finishes or retries each call that gets its last
    /// reply.
    fn deliver(&mut self, calls: &mut LockedCalls<'_, Self>);
}
