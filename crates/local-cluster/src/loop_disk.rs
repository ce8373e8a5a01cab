//! A file system in an image file, for tests of disk faults. Requires root and loop devices.

use std::fs::File;
use std::path::{Path, PathBuf};

use crate::command::run;
use crate::error::{LocalClusterError, file_error};

/// An ext4 file system in an image file. Dropping it does not unmount it.
#[derive(Debug)]
pub struct LoopDisk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl LoopDisk {
    /// Creates and mounts an empty file system of the given size.
    pub fn create(image: PathBuf, mount_point: PathBuf, bytes: u64) -> Result<LoopDisk, LocalClusterError> {
        std::fs::create_dir_all(&mount_point).map_err(file_error("create", &mount_point))?;
        File::create(&image).and_then(|file| file.set_len(bytes)).map_err(file_error("create", &image))?;
        // Reserve no blocks for root. The servers run as root, so they could keep writing after the disk is full.
        run("mkfs.ext4", &["-q", "-F", "-m", "0", &image.to_string_lossy()])?;
        let disk = LoopDisk { image, mount_point };
        disk.mount()?;
        Ok(disk)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    /// Makes every write and sync fail, including buffered journal writes, until [`LoopDisk::remount`] is called.
    pub fn shut_down(&self) -> Result<(), LocalClusterError> {
        // Without arguments, `shutdown` does not flush the journal. It requires expert mode (`-x`).
        self.run_on("xfs_io", &["-x", "-c", "shutdown"])
    }

    /// Mounts the file system again, which replays its journal. No process may have files open on the disk.
    pub fn remount(&self) -> Result<(), LocalClusterError> {
        self.run_on("umount", &[])?;
        self.mount()
    }

    /// Runs a program with the mount point as its last argument.
    pub fn run_on(&self, program: &str, options: &[&str]) -> Result<(), LocalClusterError> {
        let mount_point = self.mount_point.to_string_lossy();
        let mut arguments = options.to_vec();
        arguments.push(&mount_point);
        run(program, &arguments).map(drop)
    }

    fn mount(&self) -> Result<(), LocalClusterError> {
        // The kernel releases the loop device automatically on unmount.
        self.run_on("mount", &["-o", "loop", &self.image.to_string_lossy()])
    }
}
