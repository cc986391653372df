DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": "website",
        "USER": "app",
        "TEST": {"TEMPLATE": "website_template"},
    }
}
INSTALLED_APPS = [
    "website",
    "wagtail.contrib.forms",
    "wagtail.contrib.redirects",
    "wagtail.contrib.search_promotions",
    "wagtail.embeds",
    "wagtail.users",
    "wagtail.documents",
    "wagtail.images",
    "wagtail.search",
    "wagtail.admin",
    "wagtail",
    "taggit",
    "django.contrib.auth",
    "django.contrib.contenttypes",
    "django.contrib.postgres",
    "django.contrib.sessions",
]
SECRET_KEY = "for tests"
STATIC_URL = "/static/"
WAGTAILADMIN_BASE_URL = "http://127.0.0.1"
