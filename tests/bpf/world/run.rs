//! Runs programs on single frames.

use aya::programs::{TestRun as _, TestRunOptions};

use super::{Fate, World};

impl World {
    /// Runs a program on a frame, as if the loopback device had received it.
    pub fn run(&mut self, program: &str, frame: &[u8]) -> Fate {
        self.run_with(program, frame, None)
    }

    /// Runs a program on a large frame that the kernel would later split into segments (GSO), each
    /// with `payload` bytes of payload. The program runs once, on the whole frame.
    pub fn run_segmented(&mut self, program: &str, frame: &[u8], payload: u32) -> Fate {
        const GSO_SIZE: usize = 176;
        self.run_with(program, frame, Some((GSO_SIZE, payload)))
    }

    /// Runs a program on a frame whose packet mark (`skb->mark`) is `mark`, as if another program
    /// had set it.
    pub fn run_marked(&mut self, program: &str, frame: &[u8], mark: u32) -> Fate {
        const MARK: usize = 8;
        self.run_with(program, frame, Some((MARK, mark)))
    }

    /// Runs a program on a frame. `property` sets one field of the packet's `struct __sk_buff`
    /// (`include/uapi/linux/bpf.h`): its offset in bytes, and its value. The other fields are
    /// passed as zero.
    fn run_with(&mut self, program: &str, frame: &[u8], property: Option<(usize, u32)>) -> Fate {
        let context = property.map(|(at, value)| {
            let mut context = [0; 192];
            context[at..at + 4].copy_from_slice(&value.to_ne_bytes());
            context
        });
        let mut out = vec![0; 4096];
        let options = TestRunOptions {
            data_in: Some(frame),
            data_out: Some(&mut out),
            ctx_in: context.as_ref().map(|context| &context[..]),
            ..TestRunOptions::default()
        };
        let result = self.program(program).test_run(options).unwrap();
        out.truncate(result.data_size_out as usize);
        (result.return_value.cast_signed(), out)
    }
}
