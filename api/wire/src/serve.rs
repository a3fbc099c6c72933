//! Implements a gRPC service with handlers of several types, each in the file of its subject.

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// Implements a service for a struct. Each row names a field, and the methods that its type has.
///
/// A handler is an `async fn` with the method's name, which takes the request and returns the
/// response. That of a streaming method may return any stream.
#[macro_export]
macro_rules! serve {
    ($module:ident::$service:ident for $owner:ty { $($field:ident: $($method:ident)+;)+ }) => {
        impl $crate::pb::$module::$service for $owner {
            $($($crate::typed_method!($module, $method, $owner, $field);)+)+
        }
    };
}

/// One method of [`serve!`]. The inner function has no `where` clause, under which rustc would take
/// seconds to prove that the future is `Send`.
#[macro_export]
macro_rules! method {
    ($name:ident, $owner:ty, $field:ident, $request:ty, $response:ty,) => {
        $crate::method!(@ $name, $owner, $field, $request, $response, ::std::convert::identity);
    };
    ($name:ident, $owner:ty, $field:ident, $request:ty, $message:ty, $stream:ident) => {
        type $stream = ::tonic::codegen::BoxStream<$message>;
        $crate::method!(
            @ $name, $owner, $field, $request, ::tonic::codegen::BoxStream<$message>,
            |stream| Box::pin(stream) as ::tonic::codegen::BoxStream<$message>
        );
    };
    (@ $name:ident, $owner:ty, $field:ident, $request:ty, $response:ty, $convert:expr) => {
        fn $name<'this, 'future>(
            &'this self,
            request: ::tonic::Request<$request>,
        ) -> $crate::Handling<'future, $response>
        where
            'this: 'future,
            Self: 'future,
        {
            fn boxed(
                owner: &$owner,
                request: ::tonic::Request<$request>,
            ) -> $crate::Handling<'_, $response> {
                Box::pin(async move { Ok(owner.$field.$name(request).await?.map($convert)) })
            }
            boxed(self, request)
        }
    };
}

/// The future of a handler.
pub type Handling<'a, T> =
    std::pin::Pin<Box<dyn Future<Output = tonic::Result<tonic::Response<T>>> + Send + 'a>>;
