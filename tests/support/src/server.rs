//! Starts and controls one real Valkey or Redis server.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use crate::lock;
use crate::server_options::{log_path, socket_path};
use crate::server_process::ServerProcess;
use crate::{Monitor, PortReservation, Reply, RespConnection, ServerKind, ServerOptions, TempDir};

/// A server usually starts in about 20 ms, but takes longer on a busy machine or with an append-only file.
const START_MAX: Duration = Duration::from_secs(10);
const START_ATTEMPTS_MAX: usize = 20;

/// A Valkey or Redis process with a loopback port, a Unix socket and a temporary directory. The process is killed when
/// this value is dropped, or when the test process exits for any reason.
///
/// All methods take `&self`, so one thread can stop a server while another thread uses it.
#[derive(Debug)]
pub struct Server {
    options: ServerOptions,
    binary: PathBuf,
    port: PortReservation,
    tls_port: Option<PortReservation>,
    dir: TempDir,
    process: Mutex<ServerProcess>,
    /// Uses the Unix socket, so that it neither appears in TCP statistics nor is affected by TCP faults.
    control: Mutex<Option<RespConnection>>,
}

impl Server {
    /// Starts a server with the defaults; panics with the reason if that fails.
    pub fn start(kind: ServerKind) -> Server {
        Server::start_with(&ServerOptions::new(kind))
            .unwrap_or_else(|error| panic!("{kind:?} failed to start: {error}"))
    }

    /// Starts a server with these options, and waits until it accepts commands.
    pub fn start_with(options: &ServerOptions) -> io::Result<Server> {
        let binary = options.kind.binary()?;
        if options.tls.is_some() && !options.kind.supports_tls()? {
            let message = format!("{} was built without TLS", binary.display());
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        let mut attempt = 1;
        loop {
            let server = Server {
                options: options.clone(),
                binary: binary.clone(),
                port: PortReservation::new()?,
                tls_port: options
                    .tls
                    .as_ref()
                    .map(|_| PortReservation::new())
                    .transpose()?,
                dir: TempDir::new()?,
                process: Mutex::default(),
                control: Mutex::new(None),
            };
            match server.launch() {
                Ok(()) => return Ok(server),
                // An unrelated program bound the port first. Retry with another port.
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && attempt < START_ATTEMPTS_MAX =>
                {
                    attempt += 1
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// `redis://127.0.0.1:port`, without credentials.
    pub fn url(&self) -> String {
        format!("redis://{}", self.addr())
    }

    /// Returns `redis://user:password@127.0.0.1:port`, without escaping. Pass an empty `user` for the default user.
    pub fn url_as(&self, user: &str, password: &str) -> String {
        format!("redis://{user}:{password}@{}", self.addr())
    }

    /// `unix:///…/socket`
    pub fn unix_url(&self) -> String {
        format!("unix://{}", self.unix_path().display())
    }

    /// `rediss://127.0.0.1:port`, of a server with TLS.
    pub fn tls_url(&self) -> Option<String> {
        self.tls_port
            .as_ref()
            .map(|port| format!("rediss://{}", port.addr()))
    }

    /// The path of the Unix socket.
    pub fn unix_path(&self) -> PathBuf {
        socket_path(self.dir.path())
    }

    /// Returns the TCP address. The port stays reserved while the server is down.
    pub fn addr(&self) -> SocketAddr {
        self.port.addr()
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port.port()
    }

    /// The id of the process, or of the last one if the server is down.
    pub fn pid(&self) -> u32 {
        lock(&self.process).pid()
    }

    /// Which kind was started.
    pub fn kind(&self) -> ServerKind {
        self.options.kind
    }

    /// Returns `valkey_version` from `INFO`, or `redis_version` if that field is missing.
    pub fn version(&self) -> String {
        let info = self.command(&["INFO", "server"]).text().unwrap_or_default();
        let field = |name: &str| {
            info.lines()
                .find_map(|line| line.strip_prefix(name))
                .map(|value| value.trim().to_owned())
        };
        field("valkey_version:")
            .or_else(|| field("redis_version:"))
            .unwrap_or_default()
    }

    /// Returns true if the server has this command, for example `DELEX`.
    pub fn has_command(&self, command: &str) -> bool {
        let info = self.command(&["COMMAND", "INFO", command]);
        let entry = info.items().first();
        entry.is_some_and(|entry| !entry.items().is_empty())
    }

    /// Returns the name of the server's compare-and-delete command, if it has one.
    pub fn compare_delete(&self) -> Option<&'static str> {
        let mut names = ["DELIFEQ", "DELEX"].into_iter();
        names.find(|name| self.has_command(name))
    }

    /// What the server has logged so far.
    pub fn log(&self) -> String {
        read_log(self.dir.path())
    }

    /// Whether the process runs (or is paused).
    pub fn is_running(&self) -> bool {
        lock(&self.process).is_running()
    }

    /// Runs a command as administrator. Panics if there is no reply. An error reply is returned like any other.
    #[track_caller]
    pub fn command(&self, args: &[impl AsRef<[u8]>]) -> Reply {
        match self.try_command(args) {
            Ok(reply) => reply,
            Err(error) => panic!("no reply from {}: {error}", self.url()),
        }
    }

    /// Sends a command, and panics unless the reply is `OK`.
    #[track_caller]
    pub fn expect_ok(&self, command: &[&str]) {
        let reply = self.command(command);
        assert!(reply.is_ok(), "{command:?}: {reply:?}");
    }

    /// Runs a command as administrator; fails if the server is down, or has not answered after five seconds.
    pub fn try_command(&self, args: &[impl AsRef<[u8]>]) -> io::Result<Reply> {
        let mut control = lock(&self.control);
        let mut connection = match control.take() {
            Some(connection) => connection,
            None => self.connect()?,
        };
        // Keep the connection only if it works. A failed command is never resent.
        let reply = connection.command(args)?;
        *control = Some(connection);
        Ok(reply)
    }

    /// A new connection over the Unix socket, logged in as administrator.
    pub fn connect(&self) -> io::Result<RespConnection> {
        let mut connection = RespConnection::unix(&self.unix_path())?;
        if let Some((user, password)) = &self.options.admin {
            let mut args = vec!["AUTH"];
            args.extend(user.as_deref());
            args.push(password);
            if let Some(message) = connection.command(&args)?.error() {
                return Err(io::Error::new(
                    io::ErrorKind::PermissionDenied,
                    message.to_owned(),
                ));
            }
        }
        Ok(connection)
    }

    /// Records every command that the server executes from now on.
    pub fn monitor(&self) -> Monitor {
        let ready = || Monitor::start(self.connect()?, self.connect()?);
        ready().unwrap_or_else(|error| panic!("no MONITOR on {}: {error}", self.url()))
    }

    /// Pauses the process with SIGSTOP. Its sockets stay open, but it sends no replies.
    pub fn pause(&self) {
        let paused = lock(&self.process).pause();
        paused.unwrap_or_else(|error| panic!("{} cannot be paused: {error}", self.url()));
    }

    /// Resumes a paused process with SIGCONT.
    pub fn resume(&self) {
        let resumed = lock(&self.process).resume();
        resumed.unwrap_or_else(|error| panic!("{} cannot be resumed: {error}", self.url()));
    }

    /// Kills the process with SIGKILL, even if it is paused. The port stays reserved for [`Server::restart`].
    pub fn kill(&self) {
        lock(&self.process).kill();
        // Kill first: another thread may hold this mutex while it waits for a reply from the process.
        lock(&self.control).take();
    }

    /// Restarts the server on the same port, and kills it first if it is running. The data survives only with an
    /// append-only file.
    pub fn restart(&self) {
        self.kill();
        let deadline = Instant::now() + Duration::from_secs(2);
        loop {
            match self.launch() {
                Ok(()) => return,
                // If the kernel's ephemeral range includes this port, a connecting client can occupy it briefly.
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline =>
                {
                    thread::sleep(Duration::from_millis(20));
                }
                Err(error) => panic!("{} failed to restart: {error}", self.url()),
            }
        }
    }

    /// Restarts the server on the same port without any data, as after the loss of a disk.
    pub fn restart_empty(&self) {
        self.kill();
        let wiped = fs::remove_dir_all(self.data_dir());
        wiped.unwrap_or_else(|error| panic!("{} cannot be emptied: {error}", self.url()));
        self.restart();
    }

    fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    fn launch(&self) -> io::Result<()> {
        let (dir, data) = (self.dir.path(), self.data_dir());
        fs::create_dir_all(&data)?;
        let config = self.dir.join("conf");
        let tls_port = self.tls_port.as_ref().map(PortReservation::port);
        fs::write(
            &config,
            self.options.config_file(dir, &data, self.port(), tls_port),
        )?;
        // Remove the files of the previous process, so that its log is not reported for a new failure.
        for stale in [socket_path(dir), log_path(dir)] {
            match fs::remove_file(stale) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        // The server prints configuration errors before it opens its log file.
        let early = fs::File::create(self.dir.join("early"))?;
        let mut command = Command::new(&self.binary);
        command.arg(&config).current_dir(&data).stdin(Stdio::null());
        if self.options.sentinel {
            command.arg("--sentinel");
        }
        command.stdout(early.try_clone()?).stderr(early);
        lock(&self.process).spawn(&mut command)?;
        let ready = self.wait_until_ready();
        if ready.is_err() {
            self.kill();
        }
        ready
    }

    /// Waits for a reply on the Unix socket. The server binds its TCP port first, and the socket is in a private
    /// directory. A reply on the socket therefore proves that this server owns the port. A reply on the port would not.
    fn wait_until_ready(&self) -> io::Result<()> {
        let deadline = Instant::now() + START_MAX;
        while Instant::now() < deadline {
            if !self.is_running() {
                let log = self.log();
                let in_use = log.contains("Address already in use")
                    || log.contains("Failed listening on port");
                let kind = if in_use {
                    io::ErrorKind::AddrInUse
                } else {
                    io::ErrorKind::Other
                };
                return Err(io::Error::new(
                    kind,
                    format!("the server ended:\n{}", tail(&log)),
                ));
            }
            let pong = RespConnection::unix(&self.unix_path()).and_then(|mut connection| {
                connection.set_timeout(Duration::from_secs(1))?;
                connection.command(&["PING"])
            });
            // An error reply such as `NOAUTH` also shows that the server is ready, except for `LOADING`.
            if pong.is_ok_and(|reply| {
                !reply
                    .error()
                    .is_some_and(|message| message.starts_with("LOADING"))
            }) {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(2));
        }
        let message = format!("no answer within {START_MAX:?}:\n{}", tail(&self.log()));
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("the log of {} ends:\n{}", self.url(), tail(&self.log()));
        }
        self.kill();
    }
}

fn read_log(dir: &Path) -> String {
    let part = |name: PathBuf| {
        fs::read(name).map_or_else(
            |_| String::new(),
            |log| String::from_utf8_lossy(&log).into_owned(),
        )
    };
    part(dir.join("early")) + &part(log_path(dir))
}

fn tail(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(8)..].join("\n")
}
