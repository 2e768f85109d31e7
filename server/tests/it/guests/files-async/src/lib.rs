//! Runs the commands of the guest `files`, through WASI 0.3.

/// Bindings, which exist only inside a component.
#[cfg(target_arch = "wasm32")]
#[expect(
    unsafe_code,
    clippy::mem_forget,
    reason = "the code that wit-bindgen generates"
)]
#[path = "../../files/src"]
mod component {
    wit_bindgen::generate!({ path: "wit", world: "files", generate_all });

    /// Returns the result of a function of WASI.
    macro_rules! wait {
        ($call:expr) => {
            $call.await
        };
    }

    mod script;

    use wasi::filesystem::types::{Descriptor, ErrorCode};

    struct Files;

    impl exports::test::files_async::script::Guest for Files {
        async fn run(commands: Vec<String>) -> Vec<String> {
            script::run(commands).await
        }
    }

    async fn read(file: &Descriptor) -> Result<Vec<u8>, ErrorCode> {
        let (stream, result) = file.read_via_stream(0);
        let bytes = stream.collect().await;
        result.await.map(|()| bytes)
    }

    async fn write(file: &Descriptor, bytes: Vec<u8>, offset: Option<u64>) -> Result<(), ErrorCode> {
        let (mut writer, data) = wit_stream::new();
        let result = match offset {
            Some(offset) => file.write_via_stream(data, offset),
            None => file.append_via_stream(data),
        };
        writer.write_all(bytes).await;
        drop(writer);
        result.await
    }

    async fn list(folder: &Descriptor) -> Result<Vec<String>, ErrorCode> {
        let (stream, result) = folder.read_directory();
        let entries = stream.collect().await;
        result.await?;
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    export!(Files);
}
