from django.tasks import task


@task
def empty(text: str) -> None:
    pass
