//! Walks a chain of errors. The `source` of a standard wrapper skips the error that it contains, so
//! these functions look inside.

use std::error::Error;
use std::io;
use std::sync::Arc;

/// Returns `error` if it has the type `E`, or the content of a `Box<E>` or an `Arc<E>`.
pub(super) fn downcast<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    error
        .downcast_ref()
        .or_else(|| error.downcast_ref().map(Box::<E>::as_ref))
        .or_else(|| error.downcast_ref().map(Arc::<E>::as_ref))
}

/// Returns the error that `error` contains, or else its source.
pub(super) fn next_in_chain<'a>(
    error: &'a (dyn Error + 'static),
) -> Option<&'a (dyn Error + 'static)> {
    if let Some(shared) = error.downcast_ref::<Arc<dyn Error + Send + Sync>>() {
        return Some(shared.as_ref());
    }
    match downcast(error).and_then(io::Error::get_ref) {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}
