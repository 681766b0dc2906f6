//! Keeps the packets of a flow in order while some of them wait in the queue of the VXLAN device,
//! or in that of the splitter. Each queue has its own record, because they empty independently.
//!
//! The kernel keeps packets for the VXLAN device in a queue until it has handled all packets that
//! the uplink received in the same batch. Meanwhile, the programs could deliver a later packet of
//! the same flow directly, and that packet would overtake the waiting ones. So it has to go through
//! the queue too.

use orch_ebpf_common::Be16;

use crate::kernel::clock::tick;

/// Records which flows have packets in one queue: that of the VXLAN device or of the splitter.
#[repr(C)]
pub struct Queue {
    /// The tick of the kernel's clock (jiffy) in which the first packet was put into the queue; 0
    /// if the queue is empty.
    since: u64,
    /// The number of the current turn. A turn begins when a packet is put into the empty queue, and
    /// lasts until the queue is empty again. The numbers go from 1 to 255 and then begin again with
    /// 1.
    turn: u8,
    /// For each flow, the number of the last turn in which the queue had packets of that flow.
    ///
    /// The index is the source port of the tunnel packet modulo [`Self::TURNS`]. So several flows
    /// may share an entry. This does no harm: some packets then go through the queue without need.
    turns: [u8; Self::TURNS],
}

impl Queue {
    /// This is how many ticks of the kernel's clock packets are assumed to wait at most in the
    /// queue of the VXLAN device or the splitter. After that, the queue counts as empty, even if no
    /// packet was seen to leave it: the device may have dropped the packets, or another CPU may
    /// have handled them.
    const LONGEST: u64 = 1;
    const TURNS: usize = 256;

    /// Whether the queue may have packets of the flow whose tunnel packets have the UDP source port
    /// `port`. The next packet of that flow must then go through the queue too.
    #[inline(always)]
    pub fn has(&self, port: Be16) -> bool {
        self.is_fresh() && self.turns[place(port)] == self.turn
    }

    /// Records that a tunnel packet with the UDP source port `port` goes into the queue. The port
    /// identifies the packet's flow.
    #[inline(always)]
    pub fn add(&mut self, port: Be16) {
        if !self.is_fresh() {
            self.since = tick();
            self.turn = self.turn.wrapping_add(1).max(1);
        }
        self.turns[place(port)] = self.turn;
    }

    /// Records that the queue of the VXLAN device or the splitter is empty. This is called as soon
    /// as one packet has left the queue, although others may still wait in it. For the VXLAN
    /// device, later packets nearly never overtake these: if at most 64 wait, the kernel takes them
    /// all out before it reads more packets from the uplink (`gro_cell_poll`).
    #[inline(always)]
    pub fn clear(&mut self) {
        self.since = 0;
    }

    #[inline(always)]
    fn is_fresh(&self) -> bool {
        tick() - self.since <= Self::LONGEST
    }
}

#[inline(always)]
fn place(port: Be16) -> usize {
    port.get() as usize % Queue::TURNS
}
