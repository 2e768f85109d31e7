//! `wasi:cli/run` as a call: the input, the output and the exit code of a program, with their encoding.
//!
//! In WIT, the function has no parameters, because programs get their arguments from the host. So the call has them, and
//! the runtime provides them to the instance. While the program runs, the runtime sends its output to home with calls of
//! [`write_output`].

use bytes::Bytes;

use crate::impl_value;
use crate::name::{FunctionPath, InterfaceName};
use crate::value::{Reader, Value, ValueError};

/// Name of the interface that programs export.
pub const RUN: &str = "wasi:cli/run@0.2.0";
/// The same in WASI 0.3, where the function is async.
const ASYNC_RUN: &str = "wasi:cli/run@0.3.0";
/// Name of the built-in interface that takes the output of programs. It has no WIT, because no guest calls it.
pub const OUTPUT_INTERFACE: &str = "cleave:state/program-output@0.1.0";

/// Returns the function of [`OUTPUT_INTERFACE`]. Its argument is a list of [`OutputChunk`], and the trace of its call names
/// the run. Its result is false if nobody reads the output.
pub fn write_output() -> FunctionPath {
    let interface = InterfaceName::parse(OUTPUT_INTERFACE).expect("the constant is an interface name");
    FunctionPath::new(interface, "write")
}

/// Returns the function of [`RUN`].
pub fn run() -> FunctionPath {
    run_of(RUN)
}

/// Returns the same function in WASI 0.3.
pub fn async_run() -> FunctionPath {
    run_of(ASYNC_RUN)
}

fn run_of(interface: &str) -> FunctionPath {
    let interface = InterfaceName::parse(interface).expect("the constant is an interface name");
    FunctionPath::new(interface, "run")
}

/// Returns true if an interface is that of [`async_run`].
pub fn is_async_run(interface: &InterfaceName) -> bool {
    interface.is_compatible_with(&async_run().interface)
}

/// Returns true if an interface is [`RUN`], in any version.
pub fn is_run(interface: &InterfaceName) -> bool {
    interface.unversioned() == "wasi:cli/run"
}

/// Arguments of [`run`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProgramInput {
    /// Arguments after the name of the program.
    pub arguments: Vec<String>,
    /// Standard input.
    pub stdin: Bytes,
}

impl_value!(record ProgramInput { arguments, stdin });

impl ProgramInput {
    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let lengths = self.arguments.iter().map(|argument| argument.len() + 4);
        self.to_bytes(lengths.sum::<usize>() + self.stdin.len() + 8)
    }

    /// Decodes the arguments of a call.
    pub fn decode(args: &[u8]) -> Result<Self, ValueError> {
        Self::from_bytes(args)
    }
}

/// Bytes that a program has written to one of its streams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputChunk {
    /// True for standard error, false for standard output.
    pub is_stderr: bool,
    pub bytes: Bytes,
}

impl_value!(record OutputChunk { is_stderr, bytes });

/// Encodes the result of [`run`]: nothing for exit code 0, or else the code.
pub fn encode_exit_code(code: u32) -> Bytes {
    if code == 0 {
        return Bytes::from_static(&[0]);
    }
    let mut out = vec![1];
    code.write(&mut out);
    out.into()
}

/// Decodes the result of [`run`].
pub fn decode_exit_code(value: &[u8]) -> Result<u32, ValueError> {
    let outcome = Result::<(), u32>::from_bytes(value)?;
    Ok(outcome.err().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_and_exit_code_round_trip() {
        let full = ProgramInput {
            arguments: vec!["--all".into(), String::new()],
            stdin: Bytes::from_static(b"dear"),
        };
        for input in [ProgramInput::default(), full] {
            let bytes = input.encode();
            for cut in 0..bytes.len() {
                assert!(ProgramInput::decode(&bytes[..cut]).is_err(), "cut at {cut}");
            }
            assert_eq!(ProgramInput::decode(&bytes), Ok(input));
        }
        for code in [0, 1, 255, u32::MAX] {
            assert_eq!(decode_exit_code(&encode_exit_code(code)), Ok(code));
        }
    }

    #[test]
    fn golden_bytes() {
        let input = ProgramInput {
            arguments: vec!["a".into()],
            stdin: Bytes::from_static(b"s"),
        };
        assert_eq!(&input.encode()[..], b"\x01\x01a\x01s");
        assert_eq!(&encode_exit_code(0)[..], b"\x00");
        assert_eq!(&encode_exit_code(300)[..], b"\x01\xac\x02");
    }
}
