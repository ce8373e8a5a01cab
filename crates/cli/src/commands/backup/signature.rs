//! Backup signatures. Unlike checksums, signatures detect deliberate tampering.
//!
//! The `SIGNATURE` file contains an HMAC-SHA256 (RFC 2104) of a file list. The list covers `BACKUP` and the files in
//! `snapshot/`, at the top level and in each namespace, sorted by path. Each entry consists of the relative path, a
//! zero byte and the SHA-256 of the file's contents.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use ring::{digest, hmac};

const SIGNATURE: &str = "SIGNATURE";
const KEY_BYTES_MIN: usize = 32;
/// The prefix added to the signed data for domain separation. It ensures that a signature made for another purpose, or
/// for a later backup format, is not accepted.
const PURPOSE: &[u8] = b"dwell backup 1\0";

/// A secret key for signing and verifying backups.
pub struct Key(hmac::Key);

impl Key {
    /// Reads a key from a file, ignoring trailing whitespace.
    pub fn read(file: &Path) -> anyhow::Result<Key> {
        let secret = fs::read(file).with_context(|| format!("cannot read --key-file {}", file.display()))?;
        let secret = secret.trim_ascii_end();
        ensure!(
            secret.len() >= KEY_BYTES_MIN,
            "--key-file must contain at least {KEY_BYTES_MIN} bytes (got {})",
            secret.len()
        );
        Ok(Key(hmac::Key::new(hmac::HMAC_SHA256, secret)))
    }

    /// Signs a finished backup.
    pub fn sign(&self, backup: &Path) -> anyhow::Result<()> {
        let signature = hmac::sign(&self.0, &list(backup)?);
        let mut file = File::create_new(backup.join(SIGNATURE))?;
        file.write_all(signature.as_ref())?;
        file.sync_all()?;
        Ok(File::open(backup)?.sync_all()?)
    }

    /// Reads the entire backup and checks that its current contents were signed with this key.
    pub fn verify(&self, backup: &Path) -> anyhow::Result<()> {
        let signature = fs::read(backup.join(SIGNATURE))
            .with_context(|| format!("{} has no {SIGNATURE} file", backup.display()))?;
        hmac::verify(&self.0, &list(backup)?, &signature).map_err(|_| {
            anyhow!("{} was modified after it was signed, or was signed with a different key", backup.display())
        })
    }
}

fn list(backup: &Path) -> anyhow::Result<Vec<u8>> {
    let inside = |folder: &Path| -> anyhow::Result<Vec<PathBuf>> {
        let entries = fs::read_dir(backup.join(folder)).with_context(|| folder.display().to_string())?;
        entries.map(|entry| Ok(folder.join(entry?.file_name()))).collect()
    };
    let namespaces = Path::new("namespaces");
    let parts = if backup.join(namespaces).exists() { inside(namespaces)? } else { Vec::new() };
    let mut paths = Vec::new();
    for part in parts.into_iter().chain([PathBuf::new()]) {
        paths.push(part.join("BACKUP"));
        paths.extend(inside(&part.join("snapshot"))?);
    }
    paths.sort();
    let mut list = PURPOSE.to_vec();
    for path in paths {
        let digest = file_digest(&backup.join(&path)).with_context(|| path.display().to_string())?;
        list.extend([path.as_os_str().as_encoded_bytes(), &[0], digest.as_ref()].concat());
    }
    Ok(list)
}

fn file_digest(path: &Path) -> io::Result<digest::Digest> {
    let (mut file, mut digest, mut buffer) =
        (File::open(path)?, digest::Context::new(&digest::SHA256), vec![0; 1 << 20]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(digest.finish()),
            bytes => digest.update(&buffer[..bytes]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_change_to_a_signed_backup_is_detected() {
        let changes: [fn(&Path) -> io::Result<()>; 8] = [
            |backup| fs::write(backup.join("namespaces/shop/snapshot/1.sst"), "other"),
            |backup| fs::remove_dir_all(backup.join("namespaces")),
            |backup| fs::write(backup.join("BACKUP"), "other"),
            |backup| fs::write(backup.join("snapshot/1.sst"), "other"),
            |backup| fs::write(backup.join("snapshot/2.sst"), ""),
            |backup| fs::rename(backup.join("snapshot/1.sst"), backup.join("snapshot/2.sst")),
            |backup| fs::remove_file(backup.join("snapshot/1.sst")),
            |backup| fs::remove_file(backup.join(SIGNATURE)),
        ];
        let key = Key(hmac::Key::new(hmac::HMAC_SHA256, b"a key"));
        for (number, change) in changes.into_iter().enumerate() {
            let directory = tempfile::tempdir().unwrap();
            let backup = directory.path();
            for part in [backup, &backup.join("namespaces/shop")] {
                fs::create_dir_all(part.join("snapshot")).unwrap();
                for name in ["BACKUP", "snapshot/1.sst"] {
                    fs::write(part.join(name), "first").unwrap();
                }
            }
            key.sign(backup).unwrap();
            key.verify(backup).unwrap();
            change(backup).unwrap();
            assert!(key.verify(backup).is_err(), "change {number}");
        }
    }
}
