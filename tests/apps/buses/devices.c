// With LD_PRELOAD, this gives the original packages the devices that a node simulates, on the same files in the
// working directory. It answers the requests of Linux's i2c-dev, spidev and GPIO character device.
#define _GNU_SOURCE
#include <errno.h>
#include <linux/fcntl.h>
#include <linux/gpio.h>
#include <linux/i2c-dev.h>
#include <linux/i2c.h>
#include <linux/spi/spidev.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define FLAG(name) GPIO_V2_LINE_FLAG_##name
#define EACH(i, count) for (unsigned i = 0; i < (count); i++)
#define FAIL(code) return errno = (code), -1
enum { FILES = 1024, LINES = 54 };

static struct file {
  enum { OTHER, I2C, SPI, CHIP, REQUEST } kind;
  unsigned address, writer, events;
  struct gpio_v2_line_request request;
} files[FILES];
static struct line {
  struct file *owner;
  unsigned flags, debounce, events, level;
} lines[LINES];
static pthread_mutex_t lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;

// Reads or writes one byte of a device's file.
static int move(const char *format, int number, int at, __u8 *byte, bool reads) {
  char name[16];
  sprintf(name, format, number);
  int fd = syscall(SYS_openat, AT_FDCWD, name, O_RDWR);
  if (fd < 0) FAIL(EREMOTEIO);
  syscall(reads ? SYS_pread64 : SYS_pwrite64, fd, byte, 1L, (long)at);
  return syscall(SYS_close, fd);
}

static __u8 pointer;
static int registers(int address, __u8 *data, unsigned count, bool reads) {
  EACH(i, count) if (move("i2c-%x", address, pointer++, data + i, reads)) return -1;
  return move("i2c-%x", address, 0, &(__u8){0}, true);
}

static int smbus(int address, struct i2c_smbus_ioctl_data *call) {
  bool reads = call->read_write;
  __u8 *data = (__u8 *)call->data;
  if (call->size > (reads ? I2C_SMBUS_BYTE : I2C_SMBUS_QUICK)) pointer = call->command;
  switch (call->size) {
  case I2C_SMBUS_QUICK: return registers(address, data, 0, reads);
  case I2C_SMBUS_BYTE: return registers(address, data, reads, reads);
  case I2C_SMBUS_BYTE_DATA: return registers(address, data, 1, reads);
  case I2C_SMBUS_WORD_DATA: return registers(address, data, 2, reads);
  case I2C_SMBUS_PROC_CALL: return registers(address, data, 2, false) | registers(address, data, 2, true);
  case I2C_SMBUS_BLOCK_DATA: return registers(address, data, reads ? 33 : 1 + *data, reads);
  case I2C_SMBUS_BLOCK_PROC_CALL: registers(address, data, 1 + *data, false); return registers(address, data, 33, true);
  }
  if (*data > I2C_SMBUS_BLOCK_MAX) FAIL(EINVAL);
  return registers(address, data + 1, *data, reads);
}

static int transfer(struct i2c_rdwr_ioctl_data *call) {
  if (!call->nmsgs) FAIL(EINVAL);
  for (struct i2c_msg *it = call->msgs; it < call->msgs + call->nmsgs; it++) {
    if (!it->flags) pointer = *it->buf;
    if (registers(it->addr, it->buf + !it->flags, it->len - !it->flags, it->flags)) return -1;
  }
  return call->nmsgs;
}

// Reads or writes a logical level.
static bool level(int offset, bool value, bool reads) {
  bool inverts = lines[offset].flags & FLAG(ACTIVE_LOW);
  __u8 digit = '0' + (value ^ inverts);
  move("gpio-%d", offset, 0, &digit, reads);
  return (digit == '1') ^ inverts;
}

static int configure(struct file *file, struct gpio_v2_line_config *config) {
  EACH(i, file->request.num_lines) {
    __u64 given[] = {0, config->flags, 0, 0};
    EACH(at, config->num_attrs) {
      if (config->attrs[at].mask >> i & 1) given[config->attrs[at].attr.id] = config->attrs[at].attr.values;
    }
    unsigned offset = file->request.offsets[i], flags = given[GPIO_V2_LINE_ATTR_ID_FLAGS];
    struct line *line = &lines[offset];
    if (flags & FLAG(OPEN_DRAIN) && !(flags & FLAG(OUTPUT))) FAIL(EINVAL);
    if (line->owner && !(flags & (FLAG(INPUT) | FLAG(OUTPUT)))) continue;
    *line = (struct line){file, flags | FLAG(USED), given[GPIO_V2_LINE_ATTR_ID_DEBOUNCE], line->events, 0};
    line->level = level(offset, given[GPIO_V2_LINE_ATTR_ID_OUTPUT_VALUES] >> i & 1, !(flags & FLAG(OUTPUT)));
  }
  return 0;
}

static int request_lines(struct gpio_v2_line_request *request) {
  int ends[2];
  if (!request->num_lines) FAIL(EINVAL);
  EACH(i, request->num_lines) if (lines[request->offsets[i]].owner) FAIL(EBUSY);
  if (pipe(ends)) return -1;
  files[request->fd = ends[0]] = (struct file){REQUEST, .writer = ends[1], .request = *request};
  return configure(&files[request->fd], &request->config);
}

static int values(struct file *file, struct gpio_v2_line_values *values, bool reads) {
  EACH(i, file->request.num_lines) if (values->mask >> i & 1) {
    int offset = file->request.offsets[i];
    if (!reads && !(lines[offset].flags & FLAG(OUTPUT))) FAIL(EPERM);
    values->bits = (values->bits & ~(1ul << i)) | level(offset, values->bits >> i & 1, reads) << i;
  }
  return 0;
}

static int line_info(struct gpio_v2_line_info *info) {
  struct line *line = &lines[info->offset];
  sprintf(info->name, "GPIO%d", info->offset);
  if (line->owner) strcpy(info->consumer, *line->owner->request.consumer ? line->owner->request.consumer : "?");
  info->flags = line->flags | (line->flags & FLAG(OUTPUT) ? 0 : FLAG(INPUT));
  info->num_attrs = line->debounce > 0;
  info->attrs[0] = (struct gpio_v2_line_attribute){GPIO_V2_LINE_ATTR_ID_DEBOUNCE, .debounce_period_us = line->debounce};
  return 0;
}

static void *watch(void *nothing) {
  for (; !pthread_mutex_lock(&lock); pthread_mutex_unlock(&lock), usleep(2000)) EACH(offset, LINES) {
    struct line *line = &lines[offset];
    if (!line->owner || level(offset, 0, true) == line->level) continue;
    if (!(line->flags & ((line->level ^= 1) ? FLAG(EDGE_RISING) : FLAG(EDGE_FALLING)))) continue;
    struct timespec now;
    clock_gettime(line->flags & FLAG(EVENT_CLOCK_REALTIME) ? CLOCK_REALTIME : CLOCK_MONOTONIC, &now);
    __u64 nanos = now.tv_sec * 1000000000ull + now.tv_nsec;
    struct gpio_v2_line_event event = {nanos, 2 - line->level, offset, ++line->owner->events, ++line->events, {0}};
    syscall(SYS_write, line->owner->writer, &event, sizeof event);
  }
  return nothing;
}

static int control(struct file *file, unsigned request, void *argument) {
  // By the number of their requests: the mode, the order of bits, their count and the speed.
  static __u32 settings[] = {0, 0, 0, 8, 1000000};
  struct spi_ioc_transfer *spi = argument;
  switch (request) {
  case I2C_SLAVE: case I2C_SLAVE_FORCE:
    if ((unsigned)(long)argument > 0x7f) FAIL(EINVAL);
    return file->address = (long)argument, 0;
  case I2C_PEC: return 0;
  case I2C_FUNCS: return *(long *)argument = I2C_FUNC_I2C | I2C_FUNC_SMBUS_EMUL, 0;
  case I2C_SMBUS: return smbus(file->address, argument);
  case I2C_RDWR: return transfer(argument);
  case GPIO_GET_CHIPINFO_IOCTL: return *(struct gpiochip_info *)argument = (struct gpiochip_info){"gpiochip0", "", LINES}, 0;
  case GPIO_V2_GET_LINEINFO_IOCTL: return line_info(argument);
  case GPIO_V2_GET_LINE_IOCTL: return request_lines(argument);
  case GPIO_V2_LINE_SET_CONFIG_IOCTL: return configure(file, argument);
  case GPIO_V2_LINE_GET_VALUES_IOCTL: return values(file, argument, true);
  case GPIO_V2_LINE_SET_VALUES_IOCTL: return values(file, argument, false);
  case SPI_IOC_MESSAGE(1):
    EACH(i, spi->rx_buf ? spi->len : 0) {
      __u8 *byte = (__u8 *)spi->rx_buf + i;
      *byte = spi->tx_buf ? ((__u8 *)spi->tx_buf)[i] : 0;
      move("spi-%d", 0, i, byte, true);
    }
    return spi->len;
  }
  if (_IOC_TYPE(request) != SPI_IOC_MAGIC || _IOC_NR(request) > 4) FAIL(ENOTTY);
  void *setting = &settings[_IOC_NR(request)];
  bool reads = _IOC_DIR(request) == _IOC_READ;
  return memcpy(reads ? argument : setting, reads ? setting : argument, _IOC_SIZE(request)), 0;
}

static bool is_device(unsigned fd) { return fd < FILES && files[fd].kind; }

int ioctl(int fd, unsigned long request, void *argument) {
  if (!is_device(fd)) return syscall(SYS_ioctl, fd, request, argument);
  pthread_mutex_lock(&lock);
  int result = control(&files[fd], request, argument);
  pthread_mutex_unlock(&lock);
  return result;
}

int open(const char *path, int flags, int mode) {
  static pthread_t watcher;
  int kind = !strcmp(path, "/dev/i2c-1") ? I2C : !strcmp(path, "/dev/spidev0.0") ? SPI : CHIP * !strcmp(path, "/dev/gpiochip0");
  if (kind == CHIP && !watcher) pthread_create(&watcher, NULL, watch, NULL);
  if (strstr(path, "linux,revision")) path = "revision";
  int fd = syscall(SYS_openat, AT_FDCWD, kind ? "/dev/zero" : path, flags, mode);
  if (kind) files[fd].kind = kind;
  return fd;
}

int open64(const char *path, int flags, int mode) { return open(path, flags, mode); }

int close(int fd) {
  if (is_device(fd)) {
    pthread_mutex_lock(&lock);
    EACH(offset, LINES) if (lines[offset].owner == &files[fd]) lines[offset] = (struct line){0};
    files[fd].kind = OTHER;
    pthread_mutex_unlock(&lock);
  }
  return syscall(SYS_close, fd);
}

// libgpiod's own function would ask sysfs.
bool gpiod_check_gpiochip_device(const char *path) { return errno = ENOENT, !strcmp(path, "/dev/gpiochip0"); }
