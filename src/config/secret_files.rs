//! Reading of files that settings refer to, with a size limit. Password and TLS files are reread
//! for every connection.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use crate::error::SettingsError;
#[cfg(feature = "config")]
use crate::types::Secret;

/// Maximum size of a password file in bytes. A larger file is assumed to be the wrong file.
#[cfg(feature = "config")]
pub(super) const SECRET_BYTES_MAX: u64 = 4096;

/// Reads a file of at most `bytes_max` bytes.
///
/// # Errors
///
/// The operating system's error, or an error if the file is too long.
fn read_bytes(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // Limit the bytes read instead of checking the file's size first, because a pipe has no size.
    File::open(path)?
        .take(bytes_max + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// Reads a text file of at most `bytes_max` bytes: UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
///
/// As [`read_bytes`], or an error if the content is not valid text.
#[cfg(feature = "config")]
pub(super) fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    let bytes = read_bytes(path, bytes_max)?;
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if text.contains('\0') {
        return Err(io::Error::other(
            "not UTF-8: has zero bytes, like UTF-16 without a byte order mark; save it as UTF-8",
        ));
    }
    // A replacement character in `key_prefix` would give this client other locks than the rest.
    if is_malformed {
        return Err(io::Error::other("not UTF-8; save it as UTF-8"));
    }
    Ok(text.into_owned())
}

/// A password or TLS file that is reread on each use, because its content may change.
#[derive(Clone)]
pub(crate) struct ReloadableFile {
    setting: &'static str,
    /// The path as the user wrote it, for messages.
    display_path: String,
    path: PathBuf,
    bytes_max: u64,
    /// The cached content of a file that can be read only once, such as a pipe.
    cached: Option<Vec<u8>>,
}

impl ReloadableFile {
    /// Checks that the file exists. A file that can be read only once is read now and cached.
    ///
    /// # Errors
    ///
    /// [`SettingsError::File`] when the file does not exist, or that single read fails.
    pub(super) fn open(
        setting: &'static str,
        shown: String,
        path: &Path,
        bytes_max: u64,
    ) -> Result<Self, SettingsError> {
        let mut this = Self {
            setting,
            display_path: shown,
            path: path.to_owned(),
            bytes_max,
            cached: None,
        };
        if !this.is_regular_file()? {
            this.cached =
                Some(read_bytes(path, bytes_max).map_err(|error| this.file_error(&error))?);
        }
        // Store an absolute path, because the working directory may change before the next read.
        this.path = std::path::absolute(path).map_err(|error| this.file_error(&error))?;
        Ok(this)
    }

    /// Reads the current content of the file. This call blocks.
    pub(super) fn read(&self) -> Result<Vec<u8>, SettingsError> {
        if let Some(kept) = &self.cached {
            return Ok(kept.clone());
        }
        // If the file has been replaced by a pipe, opening it would block until a writer appears.
        if !self.is_regular_file()? {
            return Err(self.file_error(&"no longer a regular file"));
        }
        read_bytes(&self.path, self.bytes_max).map_err(|error| self.file_error(&error))
    }

    /// Reads the password from the file, without a trailing newline. This call blocks.
    #[cfg(feature = "config")]
    pub(crate) fn read_password(&self) -> Result<Secret, SettingsError> {
        let text = String::from_utf8(self.read()?).map_err(|_| self.file_error(&"not UTF-8"))?;
        // Some editors begin a file with a byte order mark.
        let text = text.trim_prefix('\u{feff}');
        Ok(Secret::new(strip_trailing_newline(text).to_owned()))
    }

    /// The name of the setting, and the path as the user wrote it.
    pub(crate) fn setting_and_path(&self) -> (&'static str, &str) {
        (self.setting, &self.display_path)
    }

    fn is_regular_file(&self) -> Result<bool, SettingsError> {
        let metadata = std::fs::metadata(&self.path).map_err(|error| self.file_error(&error))?;
        Ok(metadata.is_file())
    }

    pub(super) fn file_error(&self, problem: &dyn fmt::Display) -> SettingsError {
        SettingsError::File {
            setting: self.setting,
            path: self.display_path.clone(),
            problem: problem.to_string(),
        }
    }
}

impl fmt::Debug for ReloadableFile {
    /// Omits the content, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rereadable")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

/// Strips one trailing newline, which editors and `echo` append but which is not part of a
/// password.
#[cfg(feature = "config")]
pub(super) fn strip_trailing_newline(text: &str) -> &str {
    text.strip_suffix('\n')
        .map_or(text, |line| line.trim_suffix('\r'))
}
