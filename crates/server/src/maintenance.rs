//! Work on the stored data of a running node: archiving, erasure, restore and scrubbing (checksum verification).

pub mod archive;
pub mod eraser;
pub mod restore;
pub mod scrubber;
