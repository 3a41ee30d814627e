"""Uses the generated client on the socket in the first argument. The objects named "sample" exist."""

import sys

import httpx
from gantry import Client
from gantry.api.applications import inspect_application
from gantry.api.jobs import list_job_runs, list_jobs
from gantry.api.node import preview_gc
from gantry.api.resources import inspect_quota_resource, list_release_resources, put_quota_resource, update_quota
from gantry.models import NamedSettingsInput, QuotaResourceInput

client = Client(base_url="http://gantry", httpx_args={"transport": httpx.HTTPTransport(uds=sys.argv[1])})

assert inspect_application.sync("sample", client=client).deployments[-1].state == "succeeded"
assert [release.spec.number for release in list_release_resources.sync(client=client)] == [1]
assert [job.name for job in list_jobs.sync(client=client)] == ["sample"]
assert [run.number for run in list_job_runs.sync("sample", client=client)] == [1]
assert preview_gc.sync(client=client).entries

quota = QuotaResourceInput.from_dict({"Metadata": {"Labels": {"a": "b"}}, "Spec": {"cpu": "2"}})
assert put_quota_resource.sync_detailed("shop", client=client, body=quota).status_code == 201

# An update without settings is refused, and one with settings keeps the labels.
for body, status in [({}, 400), ({"Settings": {"cpu": "3"}}, 204)]:
    response = update_quota.sync_detailed("shop", client=client, body=NamedSettingsInput.from_dict(body))
    assert response.status_code == status, response
stored = inspect_quota_resource.sync("shop", client=client).to_dict()
assert (stored["Metadata"]["Labels"], stored["Spec"]) == ({"a": "b"}, {"cpu": "3"}), stored
