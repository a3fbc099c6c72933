//! Writes `half` to port 9000 of the loopback address. Then `/trap` traps, `/spin` never returns, and
//! any other path returns. It never closes the socket.

use std::io::Write;
use std::net::TcpStream;

use wasip2::http::types::{IncomingRequest, ResponseOutparam};

struct Upload;

impl wasip2::exports::http::incoming_handler::Guest for Upload {
    fn handle(request: IncomingRequest, _out: ResponseOutparam) {
        let mut stream = TcpStream::connect("127.0.0.1:9000").expect("a server listens");
        stream.write_all(b"half").expect("the server reads");
        std::mem::forget(stream);
        match request.path_with_query().as_deref() {
            Some("/trap") => panic!("trapped in the middle"),
            Some("/spin") => loop {
                std::hint::black_box(1);
            },
            _ => {}
        }
    }
}

wasip2::http::proxy::export!(Upload);
