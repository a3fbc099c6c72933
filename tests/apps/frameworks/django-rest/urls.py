"""Django imports this at the first request."""

from django.contrib import admin
from django.contrib.auth.models import User
from django.urls import include, path
from rest_framework import decorators, request, response, routers, serializers, viewsets


class UserSerializer(serializers.ModelSerializer):
    class Meta:
        model = User
        fields = ("id", "username")


class Users(viewsets.ModelViewSet):
    queryset = User.objects.all()
    serializer_class = UserSerializer


@decorators.api_view()
def index(request: request.Request) -> response.Response:
    return response.Response("hello")


router = routers.DefaultRouter()
router.register("users", Users)
urlpatterns = [path("", index), path("api/", include(router.urls)), path("admin/", admin.site.urls)]
