//! Runs [`dwell_examples::order_timeout`] against the server given on the command line.

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let server = std::env::args().nth(1).unwrap_or_else(|| "http://127.0.0.1:7600".into());
    dwell_examples::order_timeout::run(&server).await?;
    Ok(())
}
