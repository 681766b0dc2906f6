//! DNS messages: which questions may be forwarded, which messages answer them, and own answers.

use std::collections::HashMap;
use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use orch_core::networking::network::Known;
use orch_dataplane::DnsAnswer;
use rand::seq::SliceRandom as _;

use super::MESSAGE_BYTES_MAX;

/// Bytes of a DNS header. A shorter message cannot even be refused.
const HEADER_BYTES: usize = 12;

/// The most targets of CNAME and SRV records that are followed.
const ALIASES_MAX: usize = 256;
/// The most addresses that one response allows. The data plane's owner writes them, and a huge
/// response must not delay the start of containers.
const ADDRESSES_MAX: usize = 256;
/// Seconds for which clients may cache an address of the cluster, as in the data plane.
const TTL: u32 = 5;
/// Maximum number of bytes of an answer over UDP, even if a client takes more: this size passes
/// every link in one piece.
const EDNS_BYTES_MAX: u16 = 1232;

/// A question that may be forwarded.
#[derive(Debug, Clone, PartialEq)]
pub struct Question {
    message: Message,
    query: Query,
}

/// A message that is not a question for a resolver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoQuestion {
    /// It gets this answer.
    Refused(Vec<u8>),
    /// It gets none: it is a response, or too short to be answered.
    Ignored,
}

impl Question {
    /// Reads a client's message.
    pub fn parse(bytes: &[u8]) -> Result<Self, NoQuestion> {
        let Some(header) = bytes.get(..HEADER_BYTES) else {
            return Err(NoQuestion::Ignored);
        };
        let is_response = header[2] & 0x80 != 0;
        if is_response {
            return Err(NoQuestion::Ignored);
        }
        let refused = || NoQuestion::Refused(refusal([header[0], header[1]]));
        let message = Message::from_vec(bytes).map_err(|_| refused())?;
        match message.queries.as_slice() {
            [query] if message.metadata.op_code == OpCode::Query => Ok(Self {
                query: query.clone(),
                message,
            }),
            _ => Err(refused()),
        }
    }

    /// The message for a resolver, with an id that the client did not choose.
    pub fn forwarded(&self, id: u16) -> Option<Vec<u8>> {
        let mut message = self.message.clone();
        message.metadata.id = id;
        message.to_vec().ok()
    }

    /// Turns a resolver's message into the client's answer. `None` if it does not answer the
    /// question that was forwarded as `id`, or if the resolver reports that it cannot answer.
    pub fn answer(&self, id: u16, bytes: &[u8]) -> Option<Vec<u8>> {
        let reply = Message::from_vec(bytes).ok()?;
        let metadata = &reply.metadata;
        let answers = metadata.id == id
            && metadata.message_type == MessageType::Response
            && reply.queries.first() == Some(&self.query);
        let useless = matches!(
            metadata.response_code,
            ResponseCode::ServFail | ResponseCode::Refused
        );
        if !answers || useless {
            return None;
        }
        // The resolver's bytes stay as they are, with records that this crate may not know.
        let mut bytes = bytes.to_vec();
        bytes[..2].copy_from_slice(&self.message.metadata.id.to_be_bytes());
        Some(bytes)
    }

    /// The name that is asked for, without its final dot.
    pub fn name(&self) -> String {
        without_dot(self.query.name())
    }

    /// Whether the cluster answers this record type for a name that it knows. Like Docker's
    /// resolver, it forwards all other types, so that an alias does not hide a domain's records.
    pub fn is_answered_by(&self, known: &Known) -> bool {
        let types: &[RecordType] = match known {
            Known::Addresses(_) => &[RecordType::A, RecordType::AAAA, RecordType::MX],
            Known::Address(_) => &[RecordType::PTR],
        };
        types.contains(&self.query.query_type())
    }

    /// The answer for a name that the cluster knows. If it is too long for the client, it has no
    /// records and is marked as truncated, so that the client asks again over TCP.
    pub fn known(&self, known: &Known, transport: Transport) -> Option<Vec<u8>> {
        let mut reply = self.reply(ResponseCode::NoError);
        reply.metadata.authoritative = true;
        let bare = reply.clone();
        let mut records = self.records(known);
        // Many clients use the first one.
        records.shuffle(&mut rand::rng());
        for data in records {
            reply.add_answer(Record::from_rdata(self.query.name().clone(), TTL, data));
        }
        let bytes = reply.to_vec().ok()?;
        let most = match transport {
            Transport::Udp => usize::from(self.message.max_payload().min(EDNS_BYTES_MAX)),
            Transport::Tcp => MESSAGE_BYTES_MAX,
        };
        if bytes.len() <= most {
            return Some(bytes);
        }
        let mut truncated = bare;
        truncated.metadata.truncation = true;
        truncated.to_vec().ok()
    }

    /// The known records that match the question.
    fn records(&self, known: &Known) -> Vec<RData> {
        let asked = self.query.query_type();
        if self.query.query_class() != DNSClass::IN {
            return Vec::new();
        }
        match known {
            Known::Addresses(addresses) => {
                let record = |address: &IpAddr| match (asked, address) {
                    (RecordType::A, IpAddr::V4(v4)) => Some(RData::A(A(*v4))),
                    (RecordType::AAAA, IpAddr::V6(v6)) => Some(RData::AAAA(AAAA(*v6))),
                    _ => None,
                };
                addresses.iter().filter_map(record).collect()
            }
            Known::Address(name) => {
                let name = name.as_ref();
                let name = name.and_then(|name| Name::from_ascii(format!("{name}.")).ok());
                name.map(|name| RData::PTR(PTR(name))).into_iter().collect()
            }
        }
    }

    /// An answer without records.
    fn reply(&self, code: ResponseCode) -> Message {
        let metadata = &self.message.metadata;
        let mut reply = Message::error_msg(metadata.id, metadata.op_code, code);
        reply.metadata.recursion_desired = metadata.recursion_desired;
        reply.metadata.recursion_available = true;
        reply.add_query(self.query.clone());
        if self.message.edns.is_some() {
            let mut edns = Edns::new();
            edns.set_max_payload(EDNS_BYTES_MAX);
            reply.set_edns(edns);
        }
        reply
    }

    /// The answer for a name that the client may not resolve outside the cluster. If the name
    /// `exists` in the cluster, it only has no such record.
    pub fn unknown(&self, exists: bool) -> Option<Vec<u8>> {
        let code = if exists {
            ResponseCode::NoError
        } else {
            ResponseCode::NXDomain
        };
        self.reply(code).to_vec().ok()
    }

    /// Where a resolver's response says that the name leads: to the targets of its CNAME and SRV
    /// records, and to its and their addresses. Those of SRV targets are in the additional section.
    pub fn destinations(&self, response: &[u8]) -> Vec<DnsAnswer> {
        let Some(response) = Message::from_vec(response)
            .ok()
            .filter(|message| !message.answers.is_empty())
        else {
            return Vec::new();
        };
        let mut by_owner = HashMap::<&Name, Vec<&RData>>::new();
        for record in response.answers.iter().chain(&response.additionals) {
            by_owner.entry(&record.name).or_default().push(&record.data);
        }
        let (mut waiting, mut aliases, mut addresses) = (vec![self.query.name()], vec![], vec![]);
        while let Some(name) = waiting.pop() {
            // Aliases may form a loop, so each owner is read once.
            for data in by_owner.remove(name).unwrap_or_default() {
                addresses.extend(data.ip_addr());
                aliases.extend(target(data));
                waiting.extend(target(data));
            }
        }
        let alias = |name: &Name| DnsAnswer::Alias(without_dot(name).to_ascii_lowercase());
        let address = |address: IpAddr| DnsAnswer::Address(address.to_canonical());
        let mut found = Vec::from_iter(aliases.into_iter().take(ALIASES_MAX).map(alias));
        found.extend(addresses.into_iter().take(ADDRESSES_MAX).map(address));
        if found.is_empty() {
            found.push(DnsAnswer::Other);
        }
        found
    }

    /// The answer when no resolver gave one.
    pub fn failure(&self) -> Option<Vec<u8>> {
        self.reply(ResponseCode::ServFail).to_vec().ok()
    }
}

fn without_dot(name: &Name) -> String {
    let name = name.to_ascii();
    name.strip_suffix('.').unwrap_or(&name).to_owned()
}

/// The name to which a record refers its client.
fn target(data: &RData) -> Option<&Name> {
    if let RData::CNAME(alias) = data {
        Some(&alias.0)
    } else if let RData::SRV(service) = data {
        Some(&service.target)
    } else {
        None
    }
}

/// A header that says "refused" and nothing else.
fn refusal(id: [u8; 2]) -> Vec<u8> {
    const RESPONSE: u8 = 0x80;
    const REFUSED: u8 = 5;
    let mut header = vec![0; HEADER_BYTES];
    header[..2].copy_from_slice(&id);
    header[2] = RESPONSE;
    header[3] = REFUSED;
    header
}

/// How a question came and is forwarded. Clients ask again over TCP when an answer was truncated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// One datagram each way.
    Udp,
    /// Each message follows its length.
    Tcp,
}

impl Transport {
    /// IP protocol number.
    pub const fn protocol(self) -> u8 {
        match self {
            Self::Udp => 17,
            Self::Tcp => 6,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn addresses_of_an_answer_are_those_of_the_name_and_its_aliases() {
        let mut reply = ask("www.example.com.");
        let question = Question::parse(&reply.to_vec().unwrap()).unwrap();
        let name = |text| Name::from_ascii(text).unwrap();
        let alias = |text| RData::CNAME(hickory_proto::rr::rdata::CNAME(name(text)));
        for (owner, data) in [
            ("edge.example.net.", RData::A(A::new(192, 0, 2, 1))),
            ("other.example.org.", RData::A(A::new(192, 0, 2, 2))),
            ("WWW.example.com.", alias("edge.example.net.")),
            ("edge.example.net.", alias("www.example.com.")),
        ] {
            reply.add_answer(Record::from_rdata(name(owner), 0, data));
        }
        let found = question.destinations(&reply.to_vec().unwrap());
        assert_eq!(found[0], DnsAnswer::Alias("edge.example.net".to_owned()));
        assert_eq!(found[2..], [DnsAnswer::Address([192, 0, 2, 1].into())]);
        let many = (0..1000).map(|it| RData::A(Ipv4Addr::from(it).into()));
        reply.add_answers(many.map(|it| Record::from_rdata(name("www.example.com."), 0, it)));
        let found = question.destinations(&reply.to_vec().unwrap());
        assert_eq!(found.len(), 2 + ADDRESSES_MAX);
    }

    #[test]
    fn srv_response_leads_to_its_targets_and_to_no_other_additional_address() {
        let mut reply = ask("_db._tcp.shop.test.");
        let question = Question::parse(&reply.to_vec().unwrap()).unwrap();
        assert_eq!(question.destinations(&reply.to_vec().unwrap()), []);
        let name = |text| Name::from_ascii(text).unwrap();
        let service = hickory_proto::rr::rdata::SRV::new(0, 0, 8000, name("DB1.cloud.test."));
        reply.add_answer(Record::from_rdata(
            name("_db._tcp.shop.test."),
            0,
            RData::SRV(service),
        ));
        for (owner, last) in [("db1.cloud.test.", 1), ("ns.cloud.test.", 2)] {
            let address = RData::A(A::new(192, 0, 2, last));
            reply.add_additional(Record::from_rdata(name(owner), 0, address));
        }
        let expected = [
            DnsAnswer::Alias("db1.cloud.test".to_owned()),
            DnsAnswer::Address([192, 0, 2, 1].into()),
        ];
        assert_eq!(question.destinations(&reply.to_vec().unwrap()), expected);
    }

    fn ask(name: &str) -> Message {
        let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
        message
    }

    fn question() -> Question {
        Question::parse(&ask("example.org.").to_vec().unwrap()).unwrap()
    }

    fn reply(id: u16, to: &Message, code: ResponseCode) -> Vec<u8> {
        let mut message = Message::error_msg(id, OpCode::Query, code);
        message.add_queries(to.queries.clone());
        let name = to.queries[0].name().clone();
        let address = RData::A(A(Ipv4Addr::new(192, 0, 2, 7)));
        message.add_answer(Record::from_rdata(name, 5, address));
        message.to_vec().unwrap()
    }

    #[test]
    fn forwarded_dns_question_gets_another_id() {
        let sent = question().forwarded(7).unwrap();
        let message = Message::from_vec(&sent).unwrap();
        assert_eq!(message.metadata.id, 7);
        assert_eq!(message.queries, ask("example.org.").queries);
    }

    #[test]
    fn answer_of_a_resolver_is_returned_with_the_clients_own_id() {
        let bytes = reply(7, &ask("example.org."), ResponseCode::NoError);
        let answer = question().answer(7, &bytes).unwrap();
        assert_eq!(answer[..2], [0x12, 0x34]);
        assert_eq!(answer[2..], bytes[2..]);
        let unknown = reply(7, &ask("example.org."), ResponseCode::NXDomain);
        assert!(question().answer(7, &unknown).is_some());
    }

    #[test]
    fn dns_replies_with_a_wrong_id_or_question_or_a_failure_are_not_passed_on() {
        let query = ask("example.org.");
        let none = |bytes: &[u8]| assert_eq!(question().answer(7, bytes), None);
        none(&reply(8, &query, ResponseCode::NoError));
        none(&reply(7, &ask("evil.example."), ResponseCode::NoError));
        none(&reply(7, &query, ResponseCode::ServFail));
        none(&reply(7, &query, ResponseCode::Refused));
        none(&query.to_vec().unwrap());
        none(b"");
    }

    fn known(question: &Question, known: &Known, transport: Transport) -> Message {
        Message::from_vec(&question.known(known, transport).unwrap()).unwrap()
    }

    #[test]
    fn cluster_name_is_answered_with_addresses_of_the_requested_family() {
        let addresses = ["10.0.10.7", "10.0.10.8", "fd00::7"].map(|text| text.parse().unwrap());
        let addresses = Known::Addresses(addresses.into());
        let answer = known(&question(), &addresses, Transport::Udp);
        let given: Vec<_> = answer.answers.iter().map(|r| r.data.clone()).collect();
        assert_eq!(given.len(), 2);
        for last in [7, 8] {
            assert!(given.contains(&RData::A(A(Ipv4Addr::new(10, 0, 10, last)))));
        }
        assert!(answer.metadata.authoritative && !answer.metadata.truncation);
        assert_eq!(question().name(), "example.org");
    }

    #[test]
    fn cluster_answers_only_the_record_types_that_dockers_resolver_answers() {
        let answered = |known: Known| {
            Vec::from_iter((1..=257_u16).filter(|kind| {
                let mut question = question();
                question.query.set_query_type((*kind).into());
                question.is_answered_by(&known)
            }))
        };
        assert_eq!(answered(Known::Addresses([].into())), [1, 15, 28]);
        assert_eq!(answered(Known::Address(None)), [12]);
    }

    #[test]
    fn reverse_lookup_of_a_cluster_address_returns_its_name() {
        let mut message = ask("7.10.0.10.in-addr.arpa.");
        message.queries[0].set_query_type(RecordType::PTR);
        let question = Question::parse(&message.to_vec().unwrap()).unwrap();
        let named = Known::Address(Some("web.1.x.shop_default".to_owned()));
        let answer = known(&question, &named, Transport::Udp);
        let name = Name::from_ascii("web.1.x.shop_default.").unwrap();
        assert_eq!(answer.answers[0].data, RData::PTR(PTR(name)));
        let nameless = known(&question, &Known::Address(None), Transport::Udp);
        assert!(nameless.answers.is_empty());
        assert_eq!(nameless.metadata.response_code, ResponseCode::NoError);
    }

    #[test]
    fn dns_answer_that_is_too_long_for_udp_is_truncated() {
        let many = |count| {
            let addresses = (0..count).map(|last| IpAddr::from([10, 0, 0, last]));
            Known::Addresses(addresses.collect())
        };
        let mut with_edns = ask("example.org.");
        let mut edns = Edns::new();
        edns.set_max_payload(4096);
        with_edns.set_edns(edns);
        let with_edns = Question::parse(&with_edns.to_vec().unwrap()).unwrap();
        let records = |question: &Question, count, transport| {
            let answer = known(question, &many(count), transport);
            (answer.answers.len(), answer.metadata.truncation)
        };
        assert_eq!(records(&question(), 100, Transport::Udp), (0, true));
        assert_eq!(records(&question(), 100, Transport::Tcp), (100, false));
        assert_eq!(records(&with_edns, 60, Transport::Udp), (60, false));
        assert_eq!(records(&with_edns, 100, Transport::Udp), (0, true));
    }

    #[test]
    fn malformed_dns_questions_are_refused_but_answers_and_cut_off_headers_are_ignored() {
        let mut garbage = vec![0xff; 40];
        garbage[2] = 0;
        let NoQuestion::Refused(bytes) = Question::parse(&garbage).unwrap_err() else {
            panic!("refused")
        };
        let refused = Message::from_vec(&bytes).unwrap();
        assert_eq!(refused.metadata.id, 0xffff);
        assert_eq!(refused.metadata.response_code, ResponseCode::Refused);
        let mut two = ask("a.");
        two.add_queries(ask("b.").queries);
        let two = two.to_vec().unwrap();
        assert!(matches!(Question::parse(&two), Err(NoQuestion::Refused(_))));

        assert_eq!(Question::parse(b"short"), Err(NoQuestion::Ignored));
        let answer = reply(1, &ask("a."), ResponseCode::NoError);
        assert_eq!(Question::parse(&answer), Err(NoQuestion::Ignored));
    }

    #[test]
    fn failure_answer_repeats_the_question_and_its_id() {
        let failure = Message::from_vec(&question().failure().unwrap()).unwrap();
        assert_eq!(failure.metadata.response_code, ResponseCode::ServFail);
        assert_eq!(failure.metadata.id, 0x1234);
        assert_eq!(failure.queries, ask("example.org.").queries);
    }
}
