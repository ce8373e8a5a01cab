//! A program that says `use dwell_allocator as _` has its memory from mimalloc.
//!
//! Every allocation goes through code of the crate that names the allocator. So that is this one, which is optimised, and not the
//! command line, which is not.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
