//! A fenced read-modify-write on an object, in any store with conditional writes.
//!
//! An object consists of its stamp, the highest fencing token as 8 big-endian bytes, and its data.

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, UpdateVersion};

/// How often a holder tries to stamp an object that changes meanwhile. Each change is a request of
/// another holder, and earlier holders are rare.
const STAMP_TRIES_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Also the result if the store's client has retried a put whose reply was lost. The put has
    /// then taken effect.
    #[error("a later holder has accessed the object")]
    Stale,
    #[error("the object kept changing; an earlier holder may still be writing")]
    Busy,
    #[error("the object is too short to begin with a stamp")]
    NoStamp,
    #[error(transparent)]
    Store(#[from] object_store::Error),
}

/// An object that this holder has stamped.
pub struct FencedObject<'a> {
    store: &'a dyn ObjectStore,
    path: &'a Path,
    fence: i64,
    /// The condition for the next put: the object is as this holder has last seen it.
    unchanged: PutMode,
}

impl<'a> FencedObject<'a> {
    /// Stamps the object, and returns it with its data. A missing object is created without data.
    pub async fn open(
        store: &'a dyn ObjectStore,
        path: &'a Path,
        fence: i64,
    ) -> Result<(Self, Vec<u8>), Error> {
        for _ in 0..STAMP_TRIES_MAX {
            let (unchanged, data) = read_unless_stale(store, path, fence).await?;
            let mut object = Self {
                store,
                path,
                fence,
                unchanged,
            };
            match object.write(&data).await {
                // The change may be that of an earlier holder. The next read shows its stamp.
                Err(Error::Stale) => {}
                stamped => return stamped.map(|()| (object, data)),
            }
        }
        Err(Error::Busy)
    }

    /// Replaces the data, unless a later holder has stamped the object.
    pub async fn write(&mut self, data: &[u8]) -> Result<(), Error> {
        let content = [&self.fence.to_be_bytes(), data].concat();
        let options = self.unchanged.clone().into();
        match self
            .store
            .put_opts(self.path, content.into(), options)
            .await
        {
            Ok(put) => {
                self.unchanged = PutMode::Update(put.into());
                Ok(())
            }
            Err(
                object_store::Error::Precondition { .. }
                | object_store::Error::AlreadyExists { .. },
            ) => Err(Error::Stale),
            Err(error) => Err(error.into()),
        }
    }
}

/// Returns the condition that the object is unchanged, and its data.
async fn read_unless_stale(
    store: &dyn ObjectStore,
    path: &Path,
    fence: i64,
) -> Result<(PutMode, Vec<u8>), Error> {
    let object = match store.get(path).await {
        Err(object_store::Error::NotFound { .. }) => return Ok((PutMode::Create, Vec::new())),
        object => object?,
    };
    let version = UpdateVersion {
        e_tag: object.meta.e_tag.clone(),
        version: object.meta.version.clone(),
    };
    let content = object.bytes().await?;
    let (stamp, data) = content.split_first_chunk().ok_or(Error::NoStamp)?;
    if i64::from_be_bytes(*stamp) > fence {
        return Err(Error::Stale);
    }
    Ok((PutMode::Update(version), data.to_vec()))
}
