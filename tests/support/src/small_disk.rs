//! A small dedicated disk for a node, which can fill up, become read-only or fail. Requires root and loop devices.

use std::fs::{File, OpenOptions};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

/// The name of the file that is used to fill the disk.
const BALLAST: &str = "ballast";

/// A mounted file system backed by an image file. It is unmounted when dropped.
#[derive(Debug)]
pub struct SmallDisk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl SmallDisk {
    /// Creates and mounts a file system of the given size. Requires root and a loop device.
    pub fn mount(mount_point: &Path, bytes: u64) -> anyhow::Result<SmallDisk> {
        std::fs::create_dir_all(mount_point)?;
        let disk = SmallDisk { image: mount_point.with_extension("img"), mount_point: mount_point.to_owned() };
        File::create(&disk.image)?.set_len(bytes)?;
        // Reserve no blocks for root, because the servers run as root.
        run("mkfs.ext4", &["-q", "-F", "-m", "0", &text(&disk.image)])?;
        run("mount", &["-o", "loop", &text(&disk.image), &text(mount_point)])?;
        Ok(disk)
    }

    /// Fills the disk until about `bytes` bytes remain free. Does nothing if there is already less free space than
    /// that.
    pub fn leave_free(&self, bytes: u64) -> anyhow::Result<()> {
        let ballast = OpenOptions::new().create(true).append(true).open(self.mount_point.join(BALLAST))?;
        let length = ballast.metadata()?.len();
        let free = rustix::fs::statvfs(&self.mount_point)?;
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
        Ok(std::fs::remove_file(self.mount_point.join(BALLAST))?)
    }

    /// Makes every write and sync fail with an I/O error until [`Self::repair`] is called.
    pub fn fail(&self) -> anyhow::Result<()> {
        // The `shutdown` command of `xfs_io` stops the file system without flushing. It requires expert mode (`-x`).
        run("xfs_io", &["-x", "-c", "shutdown", &text(&self.mount_point)])
    }

    /// Clears an injected failure by remounting the disk, optionally read-only. All files on the disk must be closed
    /// first.
    pub fn repair(&self, read_only: bool) -> anyhow::Result<()> {
        run("umount", &[&text(&self.mount_point)])?;
        // Mount read-write first, so that the journal can be replayed.
        run("mount", &["-o", "loop", &text(&self.image), &text(&self.mount_point)])?;
        if read_only { run("mount", &["-o", "remount,ro", &text(&self.mount_point)]) } else { Ok(()) }
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a server may still have files open.
        let _ = run("umount", &["-l", &text(&self.mount_point)]);
    }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), errors.trim());
    Ok(())
}
