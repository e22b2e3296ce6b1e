from django.tasks import task


@task
def empty(text: str) -> None:
    pass


@task
def echo(text: str) -> str:
    return text
