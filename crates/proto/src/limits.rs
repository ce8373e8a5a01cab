//! The valid ranges of a queue's rate, concurrency and history settings, and the limits of pages, batches and streams.
//!
//! The server enforces them. Clients can also check them, to report an error under their own name for a setting.

/// Maximum `count` and `burst` of a rate limit.
pub const RATE_COUNT_MAX: u32 = 1_000_000;
/// Minimum interval of a rate limit.
pub const RATE_INTERVAL_MS_MIN: u64 = 100;
/// Maximum interval of a rate limit: 31 days.
pub const RATE_INTERVAL_MS_MAX: u64 = 31 * 24 * 3_600_000;
/// Maximum value of a concurrency limit.
pub const CONCURRENCY_MAX: u32 = 1_000_000;
/// Minimum retention period of a queue's message history.
pub const HISTORY_RETENTION_MS_MIN: u64 = 1000;
/// Minimum size limit of a queue's message history.
pub const HISTORY_BYTES_MIN: u64 = 4 * 1024;
/// Maximum size limit of a queue's message history.
pub const HISTORY_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// Minimum retention period of a queue's failed messages.
pub const FAILED_RETENTION_MS_MIN: u64 = 1000;
/// Minimum size limit of a queue's failed messages.
pub const FAILED_BYTES_MIN: u64 = 4 * 1024;

/// The page size of a list request that has none.
pub const PAGE_SIZE_DEFAULT: u32 = 100;
/// Maximum page size of a list request.
pub const PAGE_SIZE_MAX: u32 = 1000;

/// Maximum number of recalls and reschedules in a batch.
pub const BATCHED_MUTATIONS_MAX: usize = 256;

/// Maximum credit of a consumer, and maximum count of one request for demand.
pub const CREDIT_MAX: u32 = 10_000;
/// Maximum extra credit of a consumer.
pub const EXTRA_CREDIT_MAX: u32 = 240_000;
/// Maximum number of consumers on one stream.
pub const STREAM_CONSUMERS_MAX: usize = 1000;
/// Maximum total credit of the consumers on one stream.
pub const STREAM_CREDIT_MAX: usize = 100_000;
/// The size above which a heartbeat announces a response on a consume stream.
pub const LARGE_RESPONSE_BYTES: usize = 32 * 1024;
