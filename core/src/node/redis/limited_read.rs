//! Reads files with a size limit, so that a path such as `/dev/zero` cannot exhaust memory.

use std::io::{self, Read};

/// The maximum size of a file with certificates or a private key.
pub(super) const PEM_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The maximum size of a file with a user name or a password.
pub(super) const LOGIN_BYTES_MAX: u64 = 64 * 1024;

/// Reads all of `source`, which may be a pipe. Fails with `FileTooLarge` if it has more than `bytes_max` bytes.
pub(super) fn read_limited(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        let message = format!("the file is larger than {} KiB", bytes_max / 1024);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_above_the_limit_is_rejected_and_not_truncated() {
        let exact = read_limited(io::repeat(b'a').take(2048), 2048);
        assert_eq!(exact.expect("within the limit").len(), 2048);
        for size in [2049, u64::MAX] {
            let error = read_limited(io::repeat(b'a').take(size), 2048).expect_err("too large");
            assert_eq!(error.to_string(), "the file is larger than 2 KiB");
        }
    }
}
