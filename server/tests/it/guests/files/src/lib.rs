//! Runs commands on its folders, through WASI 0.2.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
#[path = "."]
mod component {
    wit_bindgen::generate!({
        path: [
            "../../../../../handlers/wit/deps/wasi-io",
            "../../../../../handlers/wit/deps/wasi-clocks",
            "../../../../../handlers/wit/deps/wasi-filesystem",
            "wit",
        ],
        world: "test:files/files",
        generate_all,
    });

    /// Returns the result of a function of WASI.
    macro_rules! wait {
        ($call:expr) => {
            $call
        };
    }

    #[expect(
        clippy::useless_conversion,
        reason = "the bindings of `files-async` take a `String`"
    )]
    mod script;

    use std::task::{Context, Poll, Waker};

    use wasi::filesystem::types::{Descriptor, ErrorCode, filesystem_error_code};
    use wasi::io::streams::StreamError;

    const PART_BYTES: usize = 4_096;

    struct Files;

    impl exports::test::files::script::Guest for Files {
        fn run(commands: Vec<String>) -> Vec<String> {
            match std::pin::pin!(script::run(commands)).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(results) => results,
                Poll::Pending => unreachable!("no function waits"),
            }
        }
    }

    async fn read(file: &Descriptor) -> Result<Vec<u8>, ErrorCode> {
        let stream = file.read_via_stream(0)?;
        let mut bytes = Vec::new();
        while let Ok(part) = stream.blocking_read(1 << 16) {
            bytes.extend(part);
        }
        Ok(bytes)
    }

    /// Writes a single byte directly, and more through a stream.
    async fn write(file: &Descriptor, bytes: Vec<u8>, offset: Option<u64>) -> Result<(), ErrorCode> {
        let stream = match offset {
            Some(offset) if bytes.len() == 1 => return file.write(&bytes, offset).map(drop),
            Some(offset) => file.write_via_stream(offset)?,
            None => file.append_via_stream()?,
        };
        let mut parts = bytes.chunks(PART_BYTES);
        let written = parts.try_for_each(|part| stream.blocking_write_and_flush(part));
        written.map_err(|error| match error {
            StreamError::LastOperationFailed(error) => filesystem_error_code(&error).unwrap_or(ErrorCode::Io),
            StreamError::Closed => ErrorCode::Pipe,
        })
    }

    async fn list(folder: &Descriptor) -> Result<Vec<String>, ErrorCode> {
        let entries = folder.read_directory()?;
        let mut names = Vec::new();
        while let Some(entry) = entries.read_directory_entry()? {
            names.push(entry.name);
        }
        Ok(names)
    }

    export!(Files);
}
