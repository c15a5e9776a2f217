"""Runs `kvctl backup` against the mocks of cloud_mocks.py, in the directory of its argument."""

import base64
import contextlib
import json
import os
import subprocess
import sys
import time
from pathlib import Path

from cloud_mocks import HOST, Cloud, Proxy

KVCTL = os.environ["KVCTL_BIN"]
KEYS = {"AWS_ACCESS_KEY_ID": "static", "AWS_SECRET_ACCESS_KEY": "secret"}
AZURE = {"AZURE_STORAGE_ACCOUNT": "a", "AZURE_CLIENT_ID": "client", "AZURE_TENANT_ID": "tenant"}


def kvctl(*words, env=None, code=0, **options):
    command = [KVCTL, *words]
    done = subprocess.run(
        command, env=env or {}, capture_output=True, text=True, timeout=120, check=False, **options
    )
    assert code in (None, done.returncode), f"{words}: {done}"
    return done


def eventually(what, condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.05)


@contextlib.contextmanager
def running(*words, env=None):
    with Path(f"{words[0]}.log").open("a") as log:
        process = subprocess.Popen([KVCTL, *words], env=env or {}, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def backing_up(env, scheme="s3", *options):
    return running("backup", "run", f"{scheme}://backups", "--interval", "50ms", *options, env=env)


def archive_a_write(cloud):
    """Waits until a segment has the revision of a new write."""
    eventually("a base", lambda: any(key.startswith("bases/") for key in list(cloud.objects)))
    revision = json.loads(kvctl("set", "key", "value", "-o", "json").stdout)["revision"]
    field = f'"revision":{revision},'.encode()
    eventually("a segment", lambda: any(field in body for body in list(cloud.objects.values())))


def credential_sources(cloud):
    """Each source's scheme, variables and options, and the identity that it presents."""
    s3 = {"AWS_ENDPOINT_URL_S3": cloud.url}
    azure = {**AZURE, "AZURE_STORAGE_ENDPOINT": cloud.url, "AZURE_AUTHORITY_HOST": cloud.url + "/"}
    web_identity = {"AWS_WEB_IDENTITY_TOKEN_FILE": "token", "AWS_ROLE_ARN": "arn"}
    container = {
        "AWS_CONTAINER_CREDENTIALS_FULL_URI": cloud.url + "/container",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "token",
    }
    google = dict.fromkeys(["GCE_METADATA_HOST", "GCE_METADATA_IP"], cloud.address)
    role = ["--instance-role"]
    return [
        ("s3", {**s3, **web_identity, "AWS_ENDPOINT_URL_STS": cloud.url}, [], "second"),
        ("s3", {**s3, **container}, [], "second"),
        ("s3", {**s3, "AWS_EC2_METADATA_SERVICE_ENDPOINT": cloud.url}, role, "session"),
        ("gs", {**google, "GOOGLE_BASE_URL": cloud.url}, role, "Google"),
        ("az", {**azure, "AZURE_FEDERATED_TOKEN_FILE": "token"}, [], "second"),
        ("az", {**azure, "AZURE_CLIENT_SECRET": "secret"}, [], "secret"),
        ("az", {**azure, "IDENTITY_ENDPOINT": cloud.url + "/identity"}, role, "client"),
    ]


def credentials_expire_and_are_renewed():
    cloud = Cloud()
    for scheme, env, options, identity in credential_sources(cloud):
        cloud.objects.clear()
        Path("token").write_text("first")
        if options:
            issued = cloud.issued
            refused = kvctl("backup", "list", f"{scheme}://backups", env=env, code=2)
            assert "--instance-role" in refused.stderr and cloud.issued == issued, refused
        with backing_up(env, scheme, *options):
            archive_a_write(cloud)
            Path("token").write_text("second")
            cloud.expire_all()
            archive_a_write(cloud)
        assert cloud.identities[-1] == identity, (env, cloud.identities[-1])
        kvctl("backup", "verify", f"{scheme}://backups", *options, env=env)


def a_credentials_file_has_a_region_and_can_be_replaced_or_piped():
    cloud = Cloud()
    profile = "[default]\naws_access_key_id={}\naws_secret_access_key=s\nregion=eu-north-1\n"
    Path("credentials").write_text(profile.format("static"), encoding="utf-16")
    env = {"AWS_ENDPOINT_URL": cloud.url}
    with backing_up(env, "s3", "--s3-credentials", "credentials"):
        archive_a_write(cloud)
        cloud.expire_all()
        renewed = profile.format(cloud.issue("operator"))
        Path("credentials").write_text(renewed)
        archive_a_write(cloud)
    assert "/eu-north-1/s3/" in cloud.last_put["Authorization"]
    piped = ["--s3-credentials", "/dev/stdin"]
    kvctl("backup", "verify", "s3://backups", *piped, env=env, input=renewed)


def server_side_encryption_is_requested():
    own_key = base64.b64encode(bytes(32)).decode()
    for variable, value, header in [
        ("AWS_SERVER_SIDE_ENCRYPTION", "AES256", ""),
        ("AWS_SSE_KMS_KEY_ID", "alias/backups", "-aws-kms-key-id"),
        ("AWS_SSE_CUSTOMER_KEY_BASE64", own_key, "-customer-key"),
    ]:
        cloud = Cloud()
        with backing_up({**KEYS, "AWS_ENDPOINT_URL": cloud.url, variable: value}):
            archive_a_write(cloud)
        assert cloud.last_put["x-amz-server-side-encryption" + header] == value
        assert cloud.last_put["x-amz-checksum-sha256"]


def self_signed_certificate():
    names = f"subjectAltName=IP:{HOST},DNS:backups.s3.test,DNS:*.s3.cn-north-1.amazonaws.com.cn"
    command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=s3 -out ca.crt -keyout ca.key"
    extensions = ["-addext", names, "-addext", "basicConstraints=critical,CA:TRUE"]
    subprocess.run([*command.split(), *extensions], check=True, capture_output=True)
    return "ca.crt", "ca.key"


def reaches(env):
    """Whether a list reaches the empty bucket. Otherwise it returns the error."""
    done = kvctl("backup", "list", "s3://backups", env={**KEYS, **env}, code=None)
    return done.returncode == 4 or done.stderr


def a_self_signed_certificate_is_trusted_only_if_it_is_named():
    cloud = Cloud(self_signed_certificate())
    intact = Path("ca.crt").read_text()
    Path("ca.crt").write_text(f"{intact[:200]}\n{intact}")
    with backing_up({**KEYS, "AWS_ENDPOINT_URL": cloud.url, "AWS_CA_BUNDLE": "ca.crt"}):
        archive_a_write(cloud)
    assert "PEM section number 1 is not a valid certificate" in Path("backup.log").read_text()
    Path("ca.crt").rename("old.crt")
    self_signed_certificate()
    error = reaches({"AWS_ENDPOINT_URL": cloud.url, "AWS_CA_BUNDLE": "ca.crt"})
    assert "name its CA with AWS_CA_BUNDLE" in error, error
    plain = Cloud().url.replace("http", "https")
    assert "write http://" in reaches({"AWS_ENDPOINT_URL": plain, "AWS_CA_BUNDLE": "ca.crt"})


def the_cas_of_the_system_include_directories():
    endpoint = {"AWS_ENDPOINT_URL": Cloud(self_signed_certificate()).url}
    Path("cas").mkdir()
    Path("ca.crt").rename("cas/store.pem")
    self_signed_certificate()
    for env in [{"SSL_CERT_DIR": "none:cas"}, {"SSL_CERT_DIR": "cas", "SSL_CERT_FILE": "ca.crt"}]:
        assert reaches({**endpoint, **env}) is True, env
    for encoding in ["utf-8-sig", "utf-16"]:
        Path("windows.pem").write_text(Path("cas/store.pem").read_text(), encoding, newline="\r\n")
        assert reaches({**endpoint, "SSL_CERT_FILE": "windows.pem"}) is True, encoding
    assert "name its CA" in reaches({**endpoint, "SSL_CERT_FILE": "ca.crt"})
    assert "read from none" in reaches({**endpoint, "SSL_CERT_FILE": "none"})
    # A directory without a bundle takes the place of the system's, only for this command.
    script = 'mount --bind cas /etc/ssl/certs && exec "$0" backup list s3://backups'
    command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, KVCTL]
    env = {**KEYS, **endpoint, "PATH": os.environ["PATH"]}
    done = subprocess.run(command, env=env, capture_output=True, timeout=120, check=False)
    assert done.returncode == 4, done


def proxies_are_used_except_for_no_proxy():
    plain, secure = Cloud(), Cloud(self_signed_certificate())
    virtual = {"AWS_ENDPOINT_URL": "https://s3.test", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST": "true"}
    china = {"AWS_REGION": "cn-north-1"}
    for cloud, scheme, env, expected in [
        (plain, "http://a:b@", {"AWS_ENDPOINT_URL": "http://s3.test"}, b"Basic YTpi"),
        (secure, "http://a:b@", virtual, b"CONNECT backups.s3.test:443"),
        (secure, "socks5h://", china, b"backups.s3.cn-north-1.amazonaws.com.cn"),
    ]:
        proxy = Proxy(cloud.server_port)
        variable = "HTTP_PROXY" if cloud is plain else "HTTPS_PROXY"
        result = reaches({**env, "AWS_CA_BUNDLE": "ca.crt", variable: scheme + proxy.address})
        assert result is True and expected in proxy.requests[0], (result, proxy.requests)
    proxy = Proxy(plain.server_port)
    assert reaches({"AWS_ENDPOINT_URL": plain.url, "HTTPS_PROXY": proxy.address}) is True
    assert not proxy.requests, proxy.requests
    for exception, is_proxied in [
        ("127.0.0.0/8", False),
        (plain.address, False),
        (f"{HOST}:1", True),
    ]:
        proxy = Proxy(plain.server_port)
        env = {"AWS_ENDPOINT_URL": plain.url, "ALL_PROXY": proxy.address, "NO_PROXY": exception}
        assert reaches(env) is True and bool(proxy.requests) == is_proxied, exception
    assert "ALL_PROXY is not" in reaches({"AWS_ENDPOINT_URL": plain.url, "ALL_PROXY": "ftp://a"})


def main():
    os.chdir(sys.argv[1])
    Path("kv.toml").write_text(
        f'cluster = "c"\nserver = [{{ id = "s1", addr = "{HOST}:10000" }}]\n[node]\ndata = "data"\n'
    )
    checks = [
        credentials_expire_and_are_renewed,
        a_credentials_file_has_a_region_and_can_be_replaced_or_piped,
        server_side_encryption_is_requested,
        a_self_signed_certificate_is_trusted_only_if_it_is_named,
        the_cas_of_the_system_include_directories,
        proxies_are_used_except_for_no_proxy,
    ]
    with running("serve", "--id", "s1"):
        eventually("the server", lambda: kvctl("set", "key", "", code=None).returncode == 0)
        for check in checks:
            print(check.__name__.replace("_", " "), flush=True)
            check()
    sources = len(credential_sources(Cloud()))
    Path("summary").write_text(f"{len(checks)} checks; {sources} kinds of credentials were renewed")


if __name__ == "__main__":
    main()
