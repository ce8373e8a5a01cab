//! A small dedicated disk for a node, which can fill up, become read-only or fail. Requires root and loop devices.

use std::fs::OpenOptions;
use std::os::fd::AsFd as _;
use std::path::Path;

use dwell_local_cluster::LoopDisk;

/// The name of the file that is used to fill the disk.
const BALLAST: &str = "ballast";

/// A mounted file system backed by an image file. It is unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    device: LoopDisk,
}

impl SmallDisk {
    /// Creates and mounts a file system of the given size. Requires root and a loop device.
    pub fn mount(mount_point: &Path, bytes: u64) -> anyhow::Result<SmallDisk> {
        let device = LoopDisk::create(mount_point.with_extension("img"), mount_point.to_owned(), bytes)?;
        Ok(SmallDisk { device })
    }

    /// Fills the disk until about `bytes` bytes remain free. Does nothing if there is already less free space than
    /// that.
    pub fn leave_free(&self, bytes: u64) -> anyhow::Result<()> {
        let ballast = OpenOptions::new().create(true).append(true).open(self.device.path().join(BALLAST))?;
        let length = ballast.metadata()?.len();
        let free = rustix::fs::statvfs(self.device.path())?;
        let free = free.f_bavail * free.f_frsize;
        let mut more = free.saturating_sub(bytes);
        // The file system needs some space for metadata, so retry with smaller sizes until the allocation succeeds.
        while more >= 4096 {
            let taken = rustix::fs::fallocate(ballast.as_fd(), rustix::fs::FallocateFlags::empty(), length, more);
            if taken.is_ok() {
                return Ok(());
            }
            more -= (more / 64).max(4096).min(more);
        }
        Ok(())
    }

    /// Releases the space that `leave_free` allocated.
    pub fn free(&self) -> anyhow::Result<()> {
        Ok(std::fs::remove_file(self.device.path().join(BALLAST))?)
    }

    /// Makes every write and sync fail with an I/O error until [`Self::repair`] is called.
    pub fn fail(&self) -> anyhow::Result<()> {
        Ok(self.device.shut_down()?)
    }

    /// Clears an injected failure by remounting the disk, optionally read-only. All files on the disk must be closed
    /// first.
    pub fn repair(&self, read_only: bool) -> anyhow::Result<()> {
        // Mount read-write first, so that the journal can be replayed.
        self.device.remount()?;
        if read_only {
            self.device.run_on("mount", &["-o", "remount,ro"])?;
        }
        Ok(())
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a server may still have files open.
        let _ = self.device.run_on("umount", &["-l"]);
    }
}
