//! Builds the library that slows a server's disk. It is written in C, because replacing `pread` needs unsafe code.

use std::fs::{self, File};
use std::io::IoSliceMut;
use std::process::Command;

use anyhow::{Context as _, ensure};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use tempfile::TempDir;

const SOURCE: &str = include_str!("slow_disk.c");
const LIBRARY_NAME: &str = "libslow_disk.so";

/// The compiled library, which is deleted on drop.
pub struct SlowDisk {
    library: String,
    _directory: TempDir,
}

impl SlowDisk {
    /// Compiles the library with `cc`. Fails if it would have no effect on the temporary directory's file system.
    pub fn compile() -> anyhow::Result<SlowDisk> {
        let directory = tempfile::tempdir()?;
        let source = directory.path().join("slow_disk.c");
        let library = directory.path().join(LIBRARY_NAME);
        fs::write(&source, SOURCE)?;

        let mut command = Command::new("cc");
        command.args(["-std=c23", "-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(&source);
        let output = command.output().context("cannot run `cc`; the slow disk needs a C compiler")?;
        ensure!(output.status.success(), "cannot compile the slow disk: {}", String::from_utf8_lossy(&output.stderr));

        let read = preadv2(File::open(&source)?, &mut [IoSliceMut::new(&mut [0])], 0, ReadWriteFlags::NOWAIT);
        ensure!(
            read != Err(Errno::OPNOTSUPP),
            "the file system of {} does not report page cache misses; set TMPDIR to a directory on ext4 or XFS",
            directory.path().display()
        );

        let library = library.to_str().context("TMPDIR is not valid UTF-8")?.to_owned();
        Ok(SlowDisk { library, _directory: directory })
    }

    /// Returns the environment variable that loads the library.
    pub fn variable(&self) -> (&str, &str) {
        ("LD_PRELOAD", &self.library)
    }

    /// Checks that a process has loaded the library. A failed preload does not stop a program.
    pub fn check_loaded(process: u32) -> anyhow::Result<()> {
        let mappings = fs::read_to_string(format!("/proc/{process}/maps"))?;
        ensure!(mappings.contains(LIBRARY_NAME), "the server has not loaded the slow disk; link it dynamically");
        Ok(())
    }
}
