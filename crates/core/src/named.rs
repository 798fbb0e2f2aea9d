//! The macro [`named`](crate::named!).

/// Declares enums whose values have a name in responses and spans.
#[macro_export]
macro_rules! named {
    ($(
        $(#[doc = $about:literal])+
        $enum:ident {
            $($(#[doc = $doc:literal])* $value:ident = $name:literal,)+
        }
    )+) => {$(
        $(#[doc = $about])+
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum $enum {
            $($(#[doc = $doc])* $value,)+
        }

        impl $enum {
            /// The name in responses and spans.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$value => $name,)+
                }
            }
        }
    )+};
}
