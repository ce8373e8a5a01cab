//! The size limits of the failure that a nack reports. Clients truncate to them, and the server enforces them.

/// Maximum size of an error and its causes, in bytes.
pub const ERROR_BYTES_MAX: usize = 1024;
/// Maximum size of a stack trace, in bytes.
pub const STACK_TRACE_BYTES_MAX: usize = 8192;
/// Maximum size of a worker's name, in bytes.
pub const WORKER_BYTES_MAX: usize = 255;
/// Maximum total size of the copies of a stack trace that one nack stores, and of the stack traces in one history.
pub const STACK_TRACES_BYTES_MAX: usize = 1024 * 1024;
