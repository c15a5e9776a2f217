//! What a server offers on its `http` address.
