//! A node's disk: a file system in an image file, with simulated power loss, space exhaustion and corruption.

mod bit_rot;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use dwell_local_cluster::LoopDisk;
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

pub(crate) use self::bit_rot::{Rot, rot};
use crate::harness::error::{HarnessError, file_error, system_error};

/// The name of the file used to fill the disk.
const BALLAST: &str = "ballast";
/// A marker file that is synced before a simulated power failure, and must still exist afterward.
const SYNCED: &str = "power-cut-synced";
/// A marker file that is not synced before a simulated power failure, and must be gone afterward.
const UNSYNCED: &str = "power-cut-unsynced";

/// Returns the free space below which nodes reject publishes, in runs that have a watermark.
pub fn watermark_bytes(disk_bytes: u64) -> u64 {
    disk_bytes / 2
}

/// A file system in an image file. Dropping it unmounts the file system but keeps the image.
#[derive(Debug)]
pub(crate) struct Disk {
    device: LoopDisk,
    cuts: u64,
}

impl Disk {
    /// Creates and mounts an empty ext4 image of the given size.
    pub(crate) fn create(image: PathBuf, mount_point: PathBuf, bytes: u64) -> Result<Disk, HarnessError> {
        Ok(Disk { device: LoopDisk::create(image, mount_point, bytes)?, cuts: 0 })
    }

    /// Returns the mount point.
    pub(crate) fn path(&self) -> &Path {
        self.device.path()
    }

    /// Writes two marker files and syncs only one of them. [`Disk::restore_power`] uses them to verify that the
    /// simulated power cut worked.
    ///
    /// No other process may be writing to the disk, because syncing another file could also persist the unsynced
    /// marker.
    pub(crate) fn prepare_power_cut(&mut self) -> Result<(), HarnessError> {
        self.cuts += 1;
        for (name, sync) in [(SYNCED, true), (UNSYNCED, false)] {
            let path = self.path().join(name);
            let mut file = File::create(&path).map_err(file_error("create", &path))?;
            file.write_all(self.cuts.to_string().as_bytes()).map_err(file_error("write", &path))?;
            if sync {
                file.sync_all().map_err(file_error("sync", &path))?;
                let directory = File::open(self.path()).map_err(file_error("open", self.path()))?;
                directory.sync_all().map_err(file_error("sync", self.path()))?;
            }
        }
        Ok(())
    }

    /// Simulates a power cut by stopping all writes, including buffered journal writes.
    pub(crate) fn cut_power(&self) -> Result<(), HarnessError> {
        Ok(self.device.shut_down()?)
    }

    /// Remounts the disk after a simulated power failure. No process may have files open on the disk.
    ///
    /// The inner result reports whether the simulation worked, based on two marker files written before the failure. It
    /// is `Ok` if the synced file survived and the unsynced file was lost.
    pub(crate) fn restore_power(&self) -> Result<Result<String, String>, HarnessError> {
        self.device.remount()?;
        let expected = self.cuts.to_string();
        let content = |name: &str| std::fs::read_to_string(self.path().join(name)).unwrap_or_default();
        let synced = content(SYNCED) == expected;
        let unsynced = content(UNSYNCED) == expected;
        Ok(match (synced, unsynced) {
            (true, false) => Ok("the synced file survived and the unsynced file was lost".to_owned()),
            (false, _) => Err("the synced file was lost".to_owned()),
            (true, true) => Err("the unsynced file survived".to_owned()),
        })
    }

    /// Allocates all free space and returns the number of bytes allocated.
    pub(crate) fn fill(&self) -> Result<u64, HarnessError> {
        let path = self.path().join(BALLAST);
        let file = File::create(&path).map_err(file_error("create", &path))?;
        let statistics = statvfs(self.path()).map_err(system_error("query free disk space"))?;
        let mut piece = statistics.f_bavail * statistics.f_frsize;
        let mut length = 0;
        while piece >= statistics.f_frsize {
            match fallocate(&file, FallocateFlags::empty(), length, piece) {
                Ok(()) => length += piece,
                // File system metadata also needs space, so retry with a smaller allocation.
                Err(Errno::NOSPC) => piece /= 2,
                Err(error) => return Err(system_error("fill a disk")(error)),
            }
        }
        Ok(length)
    }

    /// Allocates enough space to leave three quarters of the [watermark](watermark_bytes) free.
    pub(crate) fn fill_beyond_watermark(&self) -> Result<(), HarnessError> {
        let path = self.path().join(BALLAST);
        let file = File::create(&path).map_err(file_error("create", &path))?;
        let statistics = statvfs(self.path()).map_err(system_error("query free disk space"))?;
        let left = watermark_bytes(statistics.f_blocks * statistics.f_frsize) / 4 * 3;
        let length = (statistics.f_bavail * statistics.f_frsize).saturating_sub(left).max(1);
        fallocate(&file, FallocateFlags::empty(), 0, length).map_err(system_error("fill a disk"))
    }

    /// Returns `true` if writing a new file fails for lack of space.
    pub(crate) fn is_full(&self) -> bool {
        let path = self.path().join("probe");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&[1; 65536])?;
            file.sync_all()
        });
        // Ignore errors, because the file may never have been created.
        let _ = std::fs::remove_file(&path);
        written.is_err_and(|error| error.kind() == std::io::ErrorKind::StorageFull)
    }

    /// Frees the space that `fill` allocated.
    pub(crate) fn empty(&self) -> Result<(), HarnessError> {
        let path = self.path().join(BALLAST);
        // Deleting alone frees nothing while a child process that is being spawned has the file open, and ext4 reuses
        // freed blocks only after a journal commit.
        File::create(&path).and_then(|file| file.sync_all()).map_err(file_error("truncate", &path))?;
        std::fs::remove_file(&path).map_err(file_error("delete", &path))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Err(error) = self.device.run_on("umount", &[]) {
            tracing::warn!(%error, "cannot unmount a node's disk");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_disk(test: impl FnOnce(&mut Disk)) {
        // A command that another test is spawning briefly inherits this test's open files, which makes `umount` fail.
        static SERIAL: std::sync::Mutex<()> = std::sync::Mutex::new(());
        let _guard = SERIAL.lock();
        let directory = tempfile::tempdir().unwrap();
        let image = directory.path().join("disk.img");
        let mut disk = Disk::create(image, directory.path().join("mounted"), 64 * 1024 * 1024).unwrap();
        test(&mut disk);
    }

    #[test]
    #[ignore = "requires root and loop devices; run `make test-cluster` as root"]
    fn a_power_cut_loses_only_unsynced_data() {
        with_disk(|disk| {
            for round in 0..3 {
                disk.prepare_power_cut().unwrap();
                disk.cut_power().unwrap();
                assert!(File::create(disk.path().join("late")).is_err(), "writes must fail after a power cut");
                let lost = disk.restore_power().unwrap();
                assert!(lost.is_ok(), "round {round}: {lost:?}");
            }
        });
    }

    #[test]
    #[ignore = "requires root and loop devices; run `make test-cluster` as root"]
    fn without_a_power_cut_nothing_is_lost() {
        with_disk(|disk| {
            disk.prepare_power_cut().unwrap();
            let lost = disk.restore_power().unwrap();
            assert_eq!(lost, Err("the unsynced file survived".to_owned()));
        });
    }

    #[test]
    #[ignore = "requires root and loop devices; run `make test-cluster` as root"]
    fn a_full_disk_rejects_writes_until_space_is_freed() {
        with_disk(|disk| {
            assert!(!disk.is_full());
            assert!(disk.fill().unwrap() > 32 * 1024 * 1024);
            assert!(disk.is_full());
            disk.empty().unwrap();
            assert!(!disk.is_full());
        });
    }
}
