"""With real storage clients, outages and expired credentials stop a job, and a missing object is a bad row."""

import http.server
import io
import pickle
import threading
import traceback
import urllib.request

import pytest

from shardfeed._data.blame import is_bad_row
from shardfeed._workers.outputs.errors import Failure


class ErrorHandler(http.server.BaseHTTPRequestHandler):
    """Responds to /data/STATUS-CODE with that HTTP status and S3 error code, or disconnects if STATUS is 0."""

    def do_GET(self):
        status, code = self.path.rpartition("/")[2].split("-")
        if int(status):
            body = f"<Error><Code>{code}</Code><Message>failed</Message></Error>".encode()
            self.send_response(int(status))
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            if self.command == "GET":
                self.wfile.write(body)

    do_HEAD = do_GET

    def log_message(self, *args):
        pass


@pytest.fixture
def url(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with http.server.HTTPServer(("127.0.0.1", 0), ErrorHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def make_requests_fetcher(url):
    requests = pytest.importorskip("requests")
    session = requests.Session()
    retry = requests.adapters.Retry(1, status_forcelist=[404, 429, 503])
    session.mount("http://", requests.adapters.HTTPAdapter(max_retries=retry))
    return lambda key: session.get(f"{url}/data/{key}").raise_for_status()


def make_httpx_fetcher(url):
    client = pytest.importorskip("httpx2").Client(trust_env=False)
    return lambda key: client.get(f"{url}/data/{key}").raise_for_status()


def s3_client(url):
    config = pytest.importorskip("botocore.config").Config(retries={"total_max_attempts": 1})
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    return pytest.importorskip("boto3").client("s3", "us-east-1", endpoint_url=url, config=config, **keys)


def make_boto3_get_fetcher(url):
    client = s3_client(url)
    return lambda key: client.get_object(Bucket="data", Key=key)


def make_boto3_download_fetcher(url):
    client = s3_client(url)
    return lambda key: client.download_fileobj("data", key, io.BytesIO())


def make_pyarrow_fetcher(url):
    fs = pytest.importorskip("pyarrow.fs")
    once = fs.AwsStandardS3RetryStrategy(max_attempts=1)
    s3 = fs.S3FileSystem(
        access_key="test", secret_key="test", region="us-east-1", endpoint_override=url, retry_strategy=once
    )
    return lambda key: s3.open_input_file(f"data/{key}")


@pytest.mark.parametrize(
    "client",
    [
        make_requests_fetcher,
        make_httpx_fetcher,
        make_boto3_get_fetcher,
        make_boto3_download_fetcher,
        make_pyarrow_fetcher,
    ],
)
def test_only_a_missing_object_is_a_bad_row(client, url):
    get = client(url)
    missing = ["404-NoSuchKey", "403-AccessDenied"]
    for key in [*missing, "0-", "503-SlowDown", "500-InternalError", "502-", "504-", "429-", "400-ExpiredToken"]:
        with pytest.raises(Exception) as raised:
            get(key)
        assert is_bad_row(raised.value) == (key in missing), raised.value


def test_rejected_credentials_do_not_count_as_a_bad_row(url):
    with pytest.raises(Exception, match="401") as raised:
        make_requests_fetcher(url)("401-")
    assert not is_bad_row(raised.value)


def test_an_http_error_from_a_worker_can_be_printed(url):
    with pytest.raises(urllib.error.HTTPError) as raised:
        urllib.request.urlopen(f"{url}/503-")
    error = pickle.loads(pickle.dumps(Failure(raised.value, "row 1"))).to_exception()
    assert "HTTPError: HTTP Error 503" in "".join(traceback.format_exception(type(error), error, None))


@pytest.mark.parametrize(
    "name, code, is_bad",
    [
        ("gcsfs.retry.HttpError", 503, False),
        ("gcsfs.retry.HttpError", 416, True),
        ("google.api_core.exceptions.TooManyRequests", 429, False),
        ("google.api_core.exceptions.NotFound", 404, True),
        ("google.auth.exceptions.RefreshError", None, False),
        ("azure.core.exceptions.ServiceResponseError", None, False),
        ("azure.core.exceptions.ClientAuthenticationError", None, False),
        ("azure.core.exceptions.ResourceNotFoundError", None, True),
    ],
)
def test_google_and_azure_errors_are_classified(name, code, is_bad):
    module, _, name = name.rpartition(".")
    assert is_bad_row(type(name, (Exception,), {"__module__": module, "code": code})()) == is_bad
