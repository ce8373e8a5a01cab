//! Termination signals.

use tokio::signal::unix::{SignalKind, signal};

/// Waits for SIGINT or SIGTERM. Once this future has been polled, these signals no longer terminate the process.
pub async fn shutdown_signal() -> std::io::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
