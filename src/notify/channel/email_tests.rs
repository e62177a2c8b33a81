//! Tests of the headers, and of the dialogue with a stand-in for a mail server.

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::notify::text::Text;

fn message() -> Message {
    let text = Text { subject: "s".to_owned(), body: "b".to_owned() };
    let (id, event) = ("1".to_owned(), "Test".to_owned());
    Message { id, event, subject: None, text, data: Default::default() }
}

fn provider(name: Option<&str>, support_email: Option<&str>) -> Provider {
    Provider { name: name.map(str::to_owned), support_email: support_email.map(str::to_owned) }
}

/// Returns the header lines of an e-mail to a contact with this name.
fn headers(provider: &Provider, contact_name: &str) -> Vec<String> {
    let contact = Contact { name: Some(contact_name.to_owned()), ..Contact::default() };
    let sender = Sender::new("status@example.com", Some(provider)).unwrap();
    let mail = sender.compose("ann@acme.example", &contact, &message()).unwrap();
    mail.headers().to_string().lines().map(str::to_owned).collect()
}

#[test]
fn replies_go_to_the_support_address() {
    let reply_to = |name, address| {
        let all = headers(&provider(name, address), "Ann");
        all.iter().find_map(|line| Some(line.strip_prefix("Reply-To: ")?.to_owned()))
    };
    let address = Some("help@example.com");
    assert_eq!(reply_to(Some("Example"), address).unwrap(), "Example <help@example.com>");
    assert_eq!(reply_to(None, address).as_deref(), address);
    assert_eq!(reply_to(Some("Example"), None), None);
}

#[test]
fn names_cannot_add_headers() {
    let name = "x\r\nBcc: all@acme.example";
    let all = headers(&provider(Some(name), Some("help@example.com")), name);
    assert!(all.iter().all(|line| !line.starts_with("Bcc")), "{all:?}");
}

#[test]
fn rejects_an_invalid_support_address() {
    let error = Sender::new("a@example.com", Some(&provider(None, Some("help")))).err();
    assert!(error.unwrap().contains("spec.provider.supportEmail"));
}

/// A mail server without TLS.
#[derive(Default)]
struct Server {
    /// The start of a command, and the reply that it gets. An empty reply means silence.
    fault: Mutex<Option<(&'static str, &'static str)>>,
    received: Mutex<Vec<String>>,
    /// The number of mails between `MAIL FROM` and their end, now and at most.
    open: Mutex<(u32, u32)>,
}

impl Server {
    async fn start(timeout: Duration) -> (Arc<Self>, Mail) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous("127.0.0.1")
            .port(listener.local_addr().unwrap().port());
        let server = Arc::<Self>::default();
        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(shared.clone().session(stream));
            }
        });
        (server, Mail::new(settings, Sender::new("status@example.com", None).unwrap(), timeout))
    }

    async fn session(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let (mut stream, mut line, mut in_data) =
            (BufReader::new(stream), "connect".to_owned(), false);
        loop {
            self.received.lock().push(line.clone());
            let fault = self.fault.lock().filter(|(command, _)| line.starts_with(command));
            let reply = match (fault, line.as_str()) {
                (Some((_, "")), _) => std::future::pending().await,
                (Some((_, reply)), _) => Some(reply),
                (_, "connect") => Some("220 ready"),
                (_, "DATA") => Some("354 continue"),
                (_, ".") => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    self.open.lock().0 -= 1;
                    Some("250 queued")
                }
                (_, command) if command.starts_with("MAIL") => {
                    let mut open = self.open.lock();
                    *open = (open.0 + 1, open.1.max(open.0 + 1));
                    Some("250 OK")
                }
                _ => (!in_data).then_some("250 OK"),
            };
            if let Some(reply) = reply {
                in_data = reply.starts_with("354");
                stream.write_all(format!("{reply}\r\n").as_bytes()).await?;
            }
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            line.truncate(line.trim_end().len());
        }
    }

    fn count(&self, line: &str) -> usize {
        self.received.lock().iter().filter(|received| *received == line).count()
    }
}

async fn send(mail: &Mail) -> Result<(), Failure> {
    mail.send("ann@acme.example", &Contact::default(), &message()).await
}

#[tokio::test]
async fn a_mail_has_a_mime_version_and_greets_with_the_domain_of_the_sender() {
    let (server, mail) = Server::start(TIMEOUT).await;
    send(&mail).await.unwrap();
    assert_eq!([server.count("EHLO example.com"), server.count("MIME-Version: 1.0")], [1, 1]);
}

#[tokio::test]
async fn silence_at_any_step_is_a_failure_and_the_next_mail_gets_a_new_connection() {
    let steps = ["connect", "EHLO", "RCPT", "."].map(async |step| {
        let (server, mut mail) = Server::start(Duration::from_secs(2)).await;
        *server.fault.lock() = Some((step, ""));
        let failure = send(&mail).await.unwrap_err();
        assert!(!failure.permanent && failure.why.contains("did not respond"), "{failure:?}");
        *server.fault.lock() = None;
        mail.timeout = TIMEOUT;
        assert_eq!(send(&mail).await, Ok(()), "{step}");
        assert_eq!(server.count("connect"), 2, "{step}");
    });
    futures::future::join_all(steps).await;
}

#[tokio::test]
async fn only_an_unknown_recipient_is_permanent() {
    for (command, reply, permanent) in [
        ("RCPT", "550 5.1.1 no such user", true),
        ("RCPT", "550 5.1.10 RESOLVER.ADR.RecipientNotFound", true),
        ("RCPT", "553 5.1.3 invalid address", true),
        ("RCPT", "450 4.1.1 try later, not 5.1.1", false),
        ("RCPT", "550 5.7.1 relaying denied for 10.5.1.1", false),
        ("RCPT", "553 5.1.8 unknown sender domain", false),
        ("MAIL", "550 5.4.5 sending limit exceeded", false),
        (".", "550 the sender is not verified", false),
    ] {
        let (server, mail) = Server::start(TIMEOUT).await;
        *server.fault.lock() = Some((command, reply));
        assert_eq!(send(&mail).await.unwrap_err().permanent, permanent, "{reply}");
    }
}

#[tokio::test]
async fn at_most_three_mails_are_sent_at_a_time() {
    let (server, mail) = Server::start(TIMEOUT).await;
    futures::future::try_join_all((0..16).map(|_| send(&mail))).await.unwrap();
    assert_eq!(server.count("."), 16);
    assert!(server.open.lock().1 <= 3, "{:?}", server.open);
}
