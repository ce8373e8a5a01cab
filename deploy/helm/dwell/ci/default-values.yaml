# The defaults: three nodes with TLS and authentication, using a generated certificate and password.
{}
