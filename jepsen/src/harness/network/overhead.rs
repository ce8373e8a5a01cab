//! Measures the latency and throughput of the user-space network switch.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use crate::harness::error::{HarnessError, system_error};
use crate::harness::namespace::NamespaceThread;

const ROUND_TRIPS: u32 = 500;
const BULK_BYTES: usize = 64 * 1024 * 1024;
const PIECE: usize = 64 * 1024;

/// The latency and throughput of the switch, measured between the clients and one node on an idle network.
#[derive(Debug, Clone, Copy)]
pub struct Overhead {
    /// Median TCP round-trip time for one byte.
    pub round_trip: Duration,
    /// Throughput of one TCP connection.
    pub bytes_per_second: f64,
}

pub(super) fn measure(server: &NamespaceThread, address: Ipv4Addr) -> Result<Overhead, HarnessError> {
    let error = || system_error("measure the network");
    let listener = server.execute(move || TcpListener::bind((address, 0)))?.map_err(error())?;
    let target = listener.local_addr().map_err(error())?;
    // A socket stays in the network namespace where it was created, so any thread can use the listener.
    let echo = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut byte = [0];
        for _ in 0..ROUND_TRIPS {
            stream.read_exact(&mut byte)?;
            stream.write_all(&byte)?;
        }
        let mut piece = vec![0; PIECE];
        for _ in 0..BULK_BYTES / PIECE {
            stream.read_exact(&mut piece)?;
        }
        stream.write_all(&byte)
    });
    let measured = exchange(target).map_err(error());
    let echoed = echo.join().map_err(|_| HarnessError::Invalid("the echo thread panicked".to_owned()))?;
    let measured = measured?;
    echoed.map_err(error())?;
    Ok(measured)
}

fn exchange(target: std::net::SocketAddr) -> std::io::Result<Overhead> {
    let mut stream = TcpStream::connect_timeout(&target, Duration::from_secs(5))?;
    stream.set_nodelay(true)?;
    let mut byte = [7];
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIPS {
        let start = Instant::now();
        stream.write_all(&byte)?;
        stream.read_exact(&mut byte)?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    let start = Instant::now();
    let piece = vec![0; PIECE];
    for _ in 0..BULK_BYTES / PIECE {
        stream.write_all(&piece)?;
    }
    stream.read_exact(&mut byte)?;
    let bytes_per_second = BULK_BYTES as f64 / start.elapsed().as_secs_f64();
    Ok(Overhead { round_trip: times[times.len() / 2], bytes_per_second })
}
