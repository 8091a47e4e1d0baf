//! Measurements of the machine without a broker: a thread's CPU time, and the speed of the disk.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::sockopt;
use rustix::time::{ClockId, clock_gettime};

use crate::Outcome;
use crate::arguments::Arguments;

/// Returns the CPU time of the calling thread, in seconds.
fn thread_cpu_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

/// Binds a loopback listener whose connections are not paced, whatever the system's default. Pacing costs
/// time.
pub fn unpaced_listener() -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    sockopt::set_tcp_congestion(&listener, "reno")?;
    Ok(listener)
}

/// Two ends of a loopback connection.
fn pair() -> std::io::Result<(TcpStream, TcpStream)> {
    let listener = unpaced_listener()?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (server, _) = listener.accept()?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    Ok((client, server))
}

/// Wall-clock and CPU time of the calling thread since a starting point.
pub struct Cost {
    started: Instant,
    cpu_before: f64,
}

impl Cost {
    /// Starts measuring.
    pub fn start() -> Self {
        Self { started: Instant::now(), cpu_before: thread_cpu_seconds() }
    }

    fn of_bytes(&self, bytes: u64) -> String {
        let (seconds, cpu) = (self.started.elapsed().as_secs_f64(), thread_cpu_seconds() - self.cpu_before);
        let gb = bytes as f64 / 1e9;
        format!("{{\"mb_per_s\":{:.0},\"cpu_s_per_gb\":{:.4}}}", gb * 1000.0 / seconds, cpu / gb)
    }
}

impl Cost {
    /// Formats a JSON line for `requests` requests that moved `bytes` bytes in both directions together.
    pub fn of_requests(&self, requests: u64, bytes: u64) -> String {
        let (seconds, cpu) = (self.started.elapsed().as_secs_f64(), thread_cpu_seconds() - self.cpu_before);
        let (millions, gb) = (requests as f64 / 1e6, bytes as f64 / 1e9);
        format!(
            "{{\"requests_per_s\":{:.0},\"cpu_s_per_million\":{:.3},\"mb_per_s\":{:.0},\"cpu_s_per_gb\":{:.4}}}",
            requests as f64 / seconds,
            cpu / millions,
            gb * 1000.0 / seconds,
            cpu / gb
        )
    }
}

/// Socket, CRC-32C, file: what a produce costs at least. At most `--block` bytes are read at a time.
pub fn sink(arguments: &Arguments) -> Outcome {
    let (total, block): (u64, usize) = (arguments.number("bytes")?, arguments.number("block")?);
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(arguments.text("file")?)?;
    let (mut client, mut server) = pair()?;
    let sender = thread::spawn(move || -> std::io::Result<()> {
        let data = vec![b'x'; block];
        let mut left = total;
        while left > 0 {
            let part = left.min(block as u64) as usize;
            client.write_all(&data[..part])?;
            left -= part as u64;
        }
        Ok(())
    });
    let mut buffer = vec![0; block];
    let (mut at, mut checksum) = (0, 0);
    let cost = Cost::start();
    while at < total {
        let count = match server.read(&mut buffer)? {
            0 => return Err("the sender ended early".into()),
            count => count,
        };
        // What has come is handled while it is in the processor's caches.
        checksum ^= crc32c::crc32c(&buffer[..count]);
        file.write_all_at(&buffer[..count], at)?;
        at += count as u64;
    }
    let line = cost.of_bytes(std::hint::black_box((at, checksum)).0);
    sender.join().map_err(|_| "the sender failed")??;
    Ok(line)
}

/// File, sendfile, socket: what a fetch costs at least. The file is read again and again.
pub fn source(arguments: &Arguments) -> Outcome {
    let (total, block): (u64, usize) = (arguments.number("bytes")?, arguments.number("block")?);
    let file = File::open(arguments.text("file")?)?;
    let size = file.metadata()?.len();
    if size == 0 {
        return Err("the file is empty".into());
    }
    let (mut client, server) = pair()?;
    let receiver = thread::spawn(move || -> std::io::Result<()> {
        let mut buffer = vec![0; 1 << 20];
        let mut left = total;
        while left > 0 {
            match client.read(&mut buffer)? {
                0 => break,
                count => left -= count as u64,
            }
        }
        Ok(())
    });
    let rate: f64 = arguments.number_or("rate", 0.0)?;
    let (mut sent, mut offset) = (0, 0);
    let cost = Cost::start();
    let started = Instant::now();
    while sent < total {
        if rate > 0.0 {
            let due = started + Duration::from_secs_f64(sent as f64 / block as f64 / rate);
            thread::sleep(due.saturating_duration_since(Instant::now()));
        }
        let count =
            rustix::fs::sendfile(&server, &file, Some(&mut offset), block.min((total - sent) as usize))?;
        sent += count as u64;
        if offset >= size {
            offset = 0;
        }
    }
    let line = cost.of_bytes(sent);
    receiver.join().map_err(|_| "the receiver failed")??;
    Ok(line)
}

/// Measures the disk: large sequential writes with one final sync, then small writes that are synced
/// individually.
pub fn disk(arguments: &Arguments) -> Outcome {
    const SYNCS: usize = 500;
    let total: u64 = arguments.number("bytes")?;
    let file = OpenOptions::new().write(true).create(true).truncate(true).open(arguments.text("file")?)?;
    let block = vec![b'x'; 1 << 20];
    let started = Instant::now();
    let mut at = 0;
    while at < total {
        let part = block.len().min((total - at) as usize);
        file.write_all_at(&block[..part], at)?;
        at += part as u64;
    }
    file.sync_data()?;
    let seconds = started.elapsed().as_secs_f64();
    let mut took = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let started = Instant::now();
        file.write_all_at(&block[..1024], at)?;
        file.sync_data()?;
        took.push(started.elapsed().as_secs_f64() * 1000.0);
        at += 1024;
    }
    took.sort_by(f64::total_cmp);
    Ok(format!("{{\"mb_per_s\":{:.0},\"p50_ms\":{:.3}}}", total as f64 / 1e6 / seconds, took[SYNCS / 2]))
}

/// Measures the throughput limit of a log that syncs before it acknowledges: threads append to files and sync
/// them.
pub fn appends(arguments: &Arguments) -> Outcome {
    let (total, files): (u64, u64) = (arguments.number("bytes")?, arguments.number("files")?);
    let (size, together): (usize, u64) = (arguments.number("size")?, arguments.number("together")?);
    let path = arguments.text("file")?;
    let piece = vec![b'x'; size];
    let each = total / files;
    let append = |number: u64| -> std::io::Result<()> {
        let path = format!("{path}-{number}");
        let file = OpenOptions::new().write(true).create(true).truncate(true).open(&path)?;
        let mut at = 0;
        while at < each {
            for _ in 0..together {
                file.write_all_at(&piece, at)?;
                at += size as u64;
            }
            file.sync_data()?;
        }
        std::fs::remove_file(path)
    };
    let started = Instant::now();
    thread::scope(|scope| {
        let threads: Vec<_> = (0..files).map(|number| scope.spawn(move || append(number))).collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| "a thread failed")?.map_err(Box::from))
    })
    .map_err(|error: Box<dyn std::error::Error + Send + Sync>| error.to_string())?;
    Ok(format!("{{\"mb_per_s\":{:.0}}}", total as f64 / 1e6 / started.elapsed().as_secs_f64()))
}

/// One byte there and back: what a request costs at least.
pub fn pingpong(arguments: &Arguments) -> Outcome {
    let count: u64 = arguments.number("count")?;
    let (mut client, mut server) = pair()?;
    let asking = thread::spawn(move || -> std::io::Result<()> {
        let mut byte = [1];
        for _ in 0..count {
            client.write_all(&byte)?;
            client.read_exact(&mut byte)?;
        }
        Ok(())
    });
    let mut byte = [0];
    let cost = Cost::start();
    for _ in 0..count {
        server.read_exact(&mut byte)?;
        server.write_all(&byte)?;
    }
    let line = cost.of_requests(count, 2 * count);
    asking.join().map_err(|_| "the asking side failed")??;
    Ok(line)
}
