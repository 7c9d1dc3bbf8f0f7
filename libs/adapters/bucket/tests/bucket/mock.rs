//! An object store on the loopback interface.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bloodraven_bucket::BucketOptions;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::fixture::options;

pub(crate) const AWS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "tester\n"), ("AWS_SECRET_ACCESS_KEY", "secret\n")];
/// In place of a status code, resets the connection.
pub(crate) const NO_RESPONSE: u16 = 0;

pub(crate) fn target(request: &str) -> &str {
    request.split(' ').nth(1).unwrap()
}

/// An HTTP server that records the head of each request.
pub(crate) struct Mock {
    pub(crate) endpoint: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// Stores objects, and responds to conditional creates with these status codes.
    pub(crate) async fn store(created: u16, conflict: u16) -> Self {
        let mut objects = BTreeMap::<String, Vec<u8>>::new();
        Self::start(
            move |request, body| match (objects.get(target(request)), request.contains("-match: ")) {
                (found, _) if request.starts_with("GET") => {
                    found.map_or((404, Vec::new()), |found| (200, found.clone()))
                }
                (Some(_), true) => (conflict, Vec::new()),
                (_, is_conditional) => {
                    objects.insert(target(request).to_owned(), body);
                    (if is_conditional { created } else { 200 }, Vec::new())
                }
            },
        )
        .await
    }

    pub(crate) async fn start(respond: impl FnMut(&str, Vec<u8>) -> (u16, Vec<u8>) + Send + 'static) -> Self {
        Self::start_with_headers("", respond).await
    }

    pub(crate) async fn start_with_headers(
        headers: &'static str,
        mut respond: impl FnMut(&str, Vec<u8>) -> (u16, Vec<u8>) + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            requests: Arc::default(),
        };
        let requests = Arc::clone(&mock.requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (mut stream, mut request) = (BufReader::new(stream), String::new());
                while stream.read_line(&mut request).await.unwrap() > "\r\n".len() {}
                let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
                let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).await.unwrap();
                let (status, body) = respond(&request, body);
                requests.lock().unwrap().push(request);
                if status == NO_RESPONSE {
                    stream.get_ref().set_zero_linger().unwrap();
                    continue;
                }
                let head = format!(
                    "HTTP/1.1 {status} Mock\r\n{headers}connection: close\r\netag: \"1\"\r\n\
                     last-modified: Sun, 01 Mar 2026 14:05:00 GMT\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                stream.write_all(&[head.into_bytes(), body].concat()).await.unwrap();
            }
        });
        mock
    }

    pub(crate) fn options(&self, url: &str, variables: &[(&str, &str)]) -> BucketOptions {
        BucketOptions {
            endpoint: Some(self.endpoint.clone()),
            environment: variables
                .iter()
                .map(|&(name, value)| (name.to_owned(), value.into()))
                .collect(),
            ..options(url)
        }
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

/// The objects of the S3 bucket `backups`.
#[derive(Default)]
pub(crate) struct S3 {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// The objects whose names contain one of these cannot be deleted.
    pub(crate) protected: Vec<&'static str>,
}

impl S3 {
    pub(crate) fn has_target(&self, request: &str) -> bool {
        self.objects
            .contains_key(target(request).trim_start_matches("/backups/"))
    }

    pub(crate) fn respond(&mut self, request: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let name = target(request).trim_start_matches("/backups/");
        match (
            request.split(' ').next().unwrap(),
            name.split_once('?'),
            self.objects.get(name),
        ) {
            ("GET", Some((_, query)), _) => (200, self.list(&query.replace("%2F", "/")).into()),
            ("GET", None, found) => found.map_or((404, Vec::new()), |found| (200, found.clone())),
            ("PUT", _, Some(_)) if request.contains("if-none-match") => (412, Vec::new()),
            ("PUT", ..) => {
                self.objects.insert(name.to_owned(), body);
                (200, Vec::new())
            }
            ("POST", ..) => (200, self.delete(&String::from_utf8(body).unwrap()).into()),
            _ => panic!("unexpected: {request}"),
        }
    }

    fn list(&self, query: &str) -> String {
        let parameter = |key| query.split('&').find_map(|pair| pair.strip_prefix(key)).unwrap_or("");
        let listed = self
            .objects
            .iter()
            .filter(|(name, _)| name.starts_with(parameter("prefix=")) && name.as_str() > parameter("start-after="));
        let listed = String::from_iter(listed.map(|(name, contents)| {
            format!(
                "<Contents><Key>{name}</Key><Size>{}</Size><LastModified>2026-03-01T14:05:00Z</LastModified></Contents>",
                contents.len()
            )
        }));
        format!("<ListBucketResult>{listed}</ListBucketResult>")
    }

    fn delete(&mut self, body: &str) -> String {
        let names = body
            .split("<Key>")
            .filter_map(|rest| Some(rest.split_once("</Key>")?.0));
        let results = String::from_iter(names.map(|name| {
            if self.protected.iter().any(|part| name.contains(part)) {
                return format!(
                    "<Error><Key>{name}</Key><Code>AccessDenied</Code><Message>protected</Message></Error>"
                );
            }
            self.objects.remove(name);
            format!("<Deleted><Key>{name}</Key></Deleted>")
        }));
        format!("<DeleteResult>{results}</DeleteResult>")
    }
}
