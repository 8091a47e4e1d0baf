//! An HTTP proxy in front of the S3 server, which injects faults into single requests.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use ottla_seaweedfs::{BUCKET, SeaweedFs};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Every second attempt of each request, beginning with the first, gets S3's 503 SlowDown.
    SlowDown,
    /// The second part of the first multipart upload never arrives.
    LoseSecondPart,
    /// Requests other than GET and HEAD get S3's 403 AccessDenied.
    ReadOnly,
    /// Every request gets a 503.
    Overloaded,
}

/// A proxy that runs until the process ends.
pub struct Proxy {
    port: u16,
    state: Arc<State>,
}

struct State {
    fault: Fault,
    fault_count: AtomicUsize,
    /// The first lines of the requests whose latest attempt has got a 503.
    rejected: Mutex<BTreeSet<String>>,
}

impl Proxy {
    pub fn start(s3: &SeaweedFs, fault: Fault) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = Arc::new(State { fault, fault_count: AtomicUsize::new(0), rejected: Mutex::default() });
        let proxy = Self { port: listener.local_addr().unwrap().port(), state: Arc::clone(&state) };
        let port = s3.port;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                thread::spawn(move || state.serve(&client, port));
            }
        });
        proxy
    }

    /// Returns the URL of the bucket through this proxy.
    pub fn url(&self) -> String {
        format!("s3://{BUCKET}?endpoint={}", self.endpoint())
    }

    /// Returns the URL of this proxy.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Returns the number of requests that have got the fault.
    pub fn fault_count(&self) -> usize {
        self.state.fault_count.load(Ordering::SeqCst)
    }
}

impl State {
    fn serve(&self, mut client: &TcpStream, port: u16) -> io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", port))?;
        let mut responses = server.try_clone()?;
        let mut to_client = client.try_clone()?;
        thread::spawn(move || {
            let _ = io::copy(&mut responses, &mut to_client);
            to_client.shutdown(Shutdown::Both)
        });
        let mut requests = BufReader::new(client);
        while let Ok((line, request)) = read_request(&mut requests) {
            if !self.injects_fault(line) {
                server.write_all(&request)?;
            } else if self.fault != Fault::LoseSecondPart {
                let (status, code) =
                    if self.fault == Fault::ReadOnly { (403, "AccessDenied") } else { (503, "SlowDown") };
                let body = format!("<Error><Code>{code}</Code><Message>Rejected.</Message></Error>");
                let size = body.len();
                client.write_all(
                    format!("HTTP/1.1 {status} {code}\r\nContent-Length: {size}\r\n\r\n{body}").as_bytes(),
                )?;
            }
        }
        server.shutdown(Shutdown::Both)
    }

    fn injects_fault(&self, line: String) -> bool {
        let mut rejected = self.rejected.lock().unwrap();
        let is_injected = match self.fault {
            Fault::SlowDown => !rejected.remove(&line) && rejected.insert(line),
            Fault::ReadOnly => !line.starts_with("GET ") && !line.starts_with("HEAD "),
            Fault::Overloaded => true,
            Fault::LoseSecondPart => {
                line.contains("partNumber=2") && self.fault_count.load(Ordering::SeqCst) == 0
            }
        };
        self.fault_count.fetch_add(usize::from(is_injected), Ordering::SeqCst);
        is_injected
    }
}

/// Returns the first line of the next request, and all of its bytes.
fn read_request(stream: &mut BufReader<&TcpStream>) -> io::Result<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let size =
        head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; size.unwrap_or(0)];
    stream.read_exact(&mut body)?;
    Ok((head.lines().next().unwrap().to_owned(), [head.into_bytes(), body].concat()))
}
