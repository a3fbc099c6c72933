# A site that is reached by host name and scales with its load, and a job that runs on a schedule.
services:
  web:
    image: web-alb:1.0
    environment:
      TASK: "{{.Task.Name}}"
      NODE: "{{.Node.Hostname}}"
    x-skep:
      routes: ["${SITE_HOST:-site.localhost}"]
      autoscale: {min: 1, max: 5, requests: 4}

  report:
    image: agent:1.0
    environment:
      NODE: "{{.Node.Hostname}}"
      PLATFORM: "{{.Node.Platform.OS}}/{{.Node.Platform.Architecture}}"
      EVERY_SECS: 0 # report once and exit
    deploy:
      mode: global-job
    x-skep:
      schedule:
        cron: "${REPORT_CRON:-* * * * *}"
        timezone: Europe/Berlin
