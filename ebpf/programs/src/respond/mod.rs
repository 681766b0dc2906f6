//! Responses that the programs build themselves: ARP, neighbour discovery, DNS, ICMP and resets.

pub mod arp;
pub mod dns;
pub mod holder;
pub mod icmp;
pub mod ndp;
pub mod refusals;
pub mod reply;
pub mod sctp_abort;
pub mod tcp_reset;
